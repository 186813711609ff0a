//! The lab's only container image: a thirty-byte pause program for sandboxes, and otherwise an empty root.
//!
//! The real binaries are mounted into their containers from the machine, as static pods mount their certificates. Three
//! nodes then share one copy on disk and in memory, and no hundred-megabyte file is packed or unpacked. The pause
//! program is inline machine code, so no compiler is needed. A sandbox is stopped with SIGKILL, so it handles no
//! signals.

use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

pub(super) const SANDBOX_IMAGE: &str = "docker.io/lab/pause:1";
/// The names under which the image is imported: the sandbox's and those of the pods.
const IMAGE_NAMES: [&str; 3] =
    [SANDBOX_IMAGE, "docker.io/lab/kube-apiserver:1", "docker.io/lab/kube-controller-manager:1"];

/// Why the image could not be built.
#[derive(Debug, thiserror::Error)]
pub enum ImageBuildError {
    /// There is no pause program for the machine's CPU architecture.
    #[error("the lab has no pause program for {0}: only x86_64 and aarch64 are supported")]
    UnsupportedArchitecture(&'static str),
    /// The image could not be written.
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: std::io::Error },
}

/// An OCI image with one layer.
pub(crate) struct OciImage {
    pub(crate) manifest: Vec<u8>,
    pub(crate) config: Vec<u8>,
    pub(crate) layer: Vec<u8>,
}

impl OciImage {
    /// Builds the image with the pause program.
    pub(crate) fn build_pause_image() -> Result<OciImage, ImageBuildError> {
        let PauseCode { elf_machine, architecture, code } = pause_code()?;
        let layer = TarBuilder::default()
            .file("pause", 0o755, &build_elf(elf_machine, &code))
            .directory("tmp", 0o1777)
            .finish();
        Ok(OciImage::new(architecture, "/pause", layer))
    }

    /// Builds an image with this binary at `path`, and its loader and libraries at their own paths. Talos gives its
    /// kubelet the machine's `/run` at `/var/run`.
    pub(crate) fn with_binary(
        path: &str,
        binary: &[u8],
        libraries: &[(String, Vec<u8>)],
    ) -> Result<OciImage, ImageBuildError> {
        let architecture = pause_code()?.architecture;
        let users = [("etc/passwd", "root:x:0:0:::\n"), ("etc/group", "root:x:0:\n")];
        let tar = TarBuilder::default().file(path, 0o755, binary).directory("tmp", 0o1777).symlink("var/run", "/run");
        let tar = libraries.iter().fold(tar, |tar, (path, content)| tar.file(path, 0o755, content));
        let layer = users.into_iter().fold(tar, |tar, (path, text)| tar.file(path, 0o644, text.as_bytes())).finish();
        Ok(OciImage::new(architecture, &format!("/{path}"), layer))
    }

    fn new(architecture: &str, entrypoint: &str, layer: Vec<u8>) -> OciImage {
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": { "Entrypoint": [entrypoint] },
            "rootfs": { "type": "layers", "diff_ids": [blob_digest(&layer)] },
        });
        let config = config.to_string().into_bytes();
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor(&config, "config.v1+json"),
            "layers": [descriptor(&layer, "layer.v1.tar")],
        });
        OciImage { manifest: manifest.to_string().into_bytes(), config, layer }
    }

    /// Returns the image digest, which is that of its manifest.
    pub(crate) fn digest(&self) -> String {
        blob_digest(&self.manifest)
    }
}

/// Writes the pause image under all of [`IMAGE_NAMES`], for `ctr images import`.
pub(crate) fn write_pause_image_archive(path: &Path) -> Result<(), ImageBuildError> {
    write_oci_archive(path, &[(IMAGE_NAMES.map(str::to_owned).to_vec(), OciImage::build_pause_image()?)])
}

/// Writes distinct images, each with its names, as a tar of an OCI layout.
pub(crate) fn write_oci_archive(path: &Path, images: &[(Vec<String>, OciImage)]) -> Result<(), ImageBuildError> {
    let mut manifests = Vec::new();
    let mut tar = TarBuilder::default().file("oci-layout", 0o644, br#"{"imageLayoutVersion":"1.0.0"}"#);
    for (names, image) in images {
        for name in names {
            let mut entry = descriptor(&image.manifest, "manifest.v1+json");
            entry["annotations"] = json!({ "io.containerd.image.name": name });
            manifests.push(entry);
        }
        for blob in [&image.config, &image.manifest, &image.layer] {
            tar = tar.file(&format!("blobs/{}", blob_digest(blob).replace(':', "/")), 0o644, blob);
        }
    }
    let index = json!({ "schemaVersion": 2, "manifests": manifests }).to_string();
    let archive = tar.file("index.json", 0o644, index.as_bytes()).finish();
    std::fs::write(path, archive).map_err(|source| ImageBuildError::Write { path: path.to_owned(), source })
}

struct PauseCode {
    elf_machine: u16,
    /// The OCI name of the CPU architecture.
    architecture: &'static str,
    code: Vec<u8>,
}

/// Returns machine code for this CPU that calls `pause` (or `ppoll` without descriptors) forever.
fn pause_code() -> Result<PauseCode, ImageBuildError> {
    match std::env::consts::ARCH {
        "x86_64" => Ok(PauseCode {
            elf_machine: 62,
            architecture: "amd64",
            code: vec![0xb8, 34, 0, 0, 0, 0x0f, 0x05, 0xeb, 0xf7],
        }),
        "aarch64" => {
            let instructions: [u32; 8] = [
                0xd280_0000,
                0xd280_0001,
                0xd280_0002,
                0xd280_0003,
                0xd280_0004,
                0xd280_0928,
                0xd400_0001,
                0x17ff_fff9,
            ];
            let code = instructions.iter().flat_map(|instruction| instruction.to_le_bytes()).collect();
            Ok(PauseCode { elf_machine: 183, architecture: "arm64", code })
        }
        architecture => Err(ImageBuildError::UnsupportedArchitecture(architecture)),
    }
}

/// Builds a static ELF executable with one loaded segment: header, segment table, code.
fn build_elf(machine: u16, code: &[u8]) -> Vec<u8> {
    const BASE: u64 = 0x40_0000;
    const HEADER_BYTES: u64 = 64 + 56;
    let size = HEADER_BYTES + code.len() as u64;
    let mut out = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let push_u16s = |out: &mut Vec<u8>, values: &[u16]| values.iter().for_each(|value| out.extend(value.to_le_bytes()));
    let push_u32s = |out: &mut Vec<u8>, values: &[u32]| values.iter().for_each(|value| out.extend(value.to_le_bytes()));
    let push_u64s = |out: &mut Vec<u8>, values: &[u64]| values.iter().for_each(|value| out.extend(value.to_le_bytes()));
    push_u16s(&mut out, &[2, machine]); // e_type, e_machine
    push_u32s(&mut out, &[1]); // e_version
    push_u64s(&mut out, &[BASE + HEADER_BYTES, 64, 0]); // e_entry, e_phoff, e_shoff
    push_u32s(&mut out, &[0]); // e_flags
    push_u16s(&mut out, &[64, 56, 1, 64, 0, 0]); // e_ehsize, e_phentsize, e_phnum, e_shentsize, e_shnum, e_shstrndx
    push_u32s(&mut out, &[1, 5]); // p_type, p_flags
    push_u64s(&mut out, &[0, BASE, BASE, size, size, 0x1000]); // p_offset, p_vaddr, p_paddr, p_filesz, p_memsz, p_align
    out.extend(code);
    out
}

/// Returns a blob's digest, which is also its name.
pub(crate) fn blob_digest(blob: &[u8]) -> String {
    format!("sha256:{}", to_hex(digest(&SHA256, blob).as_ref()))
}

/// Bytes as lowercase hexadecimal.
pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn descriptor(blob: &[u8], kind: &str) -> Value {
    json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": blob_digest(blob), "size": blob.len() })
}

/// A minimal ustar archive builder, sufficient for an image.
#[derive(Default)]
struct TarBuilder(Vec<u8>);

impl TarBuilder {
    fn file(self, path: &str, mode: u32, content: &[u8]) -> Self {
        let mut tar = self.entry(path, mode, b'0', content.len(), "");
        tar.0.extend(content);
        tar.0.resize(tar.0.len().next_multiple_of(512), 0);
        tar
    }

    fn directory(self, path: &str, mode: u32) -> Self {
        self.entry(path, mode, b'5', 0, "")
    }

    fn symlink(self, path: &str, target: &str) -> Self {
        self.entry(path, 0o777, b'2', 0, target)
    }

    fn entry(mut self, path: &str, mode: u32, kind: u8, size: usize, target: &str) -> Self {
        let mut header = [0_u8; 512];
        let mut put = |offset: usize, text: &str| header[offset..offset + text.len()].copy_from_slice(text.as_bytes());
        put(0, path);
        put(100, &format!("{mode:07o}"));
        put(108, "0000000");
        put(116, "0000000");
        put(124, &format!("{size:011o}"));
        put(136, "00000000000");
        put(148, "        ");
        put(157, target);
        put(257, "ustar");
        put(263, "00");
        header[156] = kind;
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
        self.0.extend(header);
        self
    }

    /// Two empty blocks end an archive.
    fn finish(mut self) -> Vec<u8> {
        self.0.extend([0; 1024]);
        self.0
    }
}
