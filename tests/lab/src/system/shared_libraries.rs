//! Finds the files that a dynamically linked binary needs, so that it can start in an otherwise empty container.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use super::process::{ProcessError, run_for_stdout};

/// The program headers and the path of the loader are within this many bytes from the start of an ELF file.
const HEADER_BYTES: u64 = 4096;
/// The type of the program header that names the loader.
const PT_INTERP: usize = 3;

/// Returns the dynamic loader and the shared libraries of a binary. A static binary has none.
pub(crate) fn loader_and_libraries(binary: &Path) -> Result<BTreeSet<PathBuf>, ProcessError> {
    let name = binary.to_string_lossy();
    let mut header = Vec::new();
    std::fs::File::open(binary)
        .and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut header))
        .map_err(|source| ProcessError::Spawn { binary: name.to_string(), source })?;
    // `ldd` says "statically linked" if a binary needs the loader but no library, like conda-forge's API server.
    let Some(loader) = loader_path(&header) else { return Ok(BTreeSet::new()) };
    let ldd_output = run_for_stdout("ldd", &[&name])?;
    let libraries = ldd_output.split_whitespace().filter(|field| field.starts_with('/')).map(PathBuf::from);
    Ok(libraries.chain([loader]).collect())
}

/// Reads the path of the loader from the start of a 64-bit little-endian ELF file.
fn loader_path(header: &[u8]) -> Option<PathBuf> {
    let read_le = |offset: usize, size: usize| {
        let bytes = header.get(offset..)?.get(..size)?;
        Some(bytes.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
    };
    if !header.starts_with(b"\x7fELF") {
        return None;
    }
    let header_table_offset = read_le(32, 4)?;
    let entry_size = read_le(54, 2)?;
    let entry_count = read_le(56, 2)?;
    let interp_entry_offset = (0..entry_count)
        .map(|index| header_table_offset + index * entry_size)
        .find(|offset| read_le(*offset, 4) == Some(PT_INTERP))?;
    let path = header.get(read_le(interp_entry_offset + 8, 4)?..)?.split(|byte| *byte == 0).next()?;
    Some(PathBuf::from(std::str::from_utf8(path).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_binary_needs_its_loader_and_libc() {
        let files = loader_and_libraries(Path::new("/bin/sh")).unwrap();
        let has =
            |prefix: &str| files.iter().any(|file| file.file_name().unwrap().to_string_lossy().starts_with(prefix));
        assert!(has("ld-") && has("libc."), "{files:?}");
        assert!(files.iter().all(|file| file.exists()), "{files:?}");
    }

    #[test]
    fn other_files_have_no_loader() {
        assert_eq!(loader_path(b"#!/bin/sh\n"), None);
        assert_eq!(loader_path(b"\x7fELF"), None);
    }
}
