//! The checksum by which defib recognizes a file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};

const READ_BYTES: usize = 256 * 1024;

/// Returns the SHA-256 of the whole file, as `sha256sum` prints it.
pub fn sha256_of(file: &File) -> io::Result<String> {
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; READ_BYTES];
    let mut offset = 0;
    loop {
        match file.read_at(&mut buffer, offset)? {
            0 => return Ok(HEXLOWER.encode(context.finish().as_ref())),
            length => {
                context.update(&buffer[..length]);
                offset += length as u64;
            }
        }
    }
}
