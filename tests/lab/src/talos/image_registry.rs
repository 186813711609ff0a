//! A registry on the lab's network bridge that serves the control plane images to Talos. Each image contains one of
//! the lab's binaries.
//!
//! Read-only, plain HTTP, and only as much of the OCI distribution specification as containerd uses.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::TalosLabError;
use super::existing_binaries::KUBELET_TOOLS;
use crate::binaries::query_binary_version;
use crate::exec::detached_exec_command;
use crate::lab::Lab;
use crate::layout::{GATEWAY_ADDRESS, LabLayout, LabNamespace};
use crate::node_components::image::{ImageBuildError, OciImage};
use crate::system::namespace;
use crate::system::process::{ProcessError, spawn_detached};
use crate::system::shared_libraries::loader_and_libraries;

/// The registry's port on the bridge.
pub(crate) const REGISTRY_PORT: u16 = 5000;
/// Timeout for building the images and starting the registry.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of lines in a request head.
const MAX_REQUEST_LINES: usize = 64;

/// The binaries that have an image. The tag is the binary's version.
const BINARIES: [&str; 4] = ["etcd", "kubelet", "kube-apiserver", "kube-controller-manager"];
/// The tags of the sandbox image that containerd may ask for.
const PAUSE_TAGS: [&str; 2] = ["3.10", "3.10.1"];

/// The reason why the images are not served.
#[derive(Debug, thiserror::Error)]
pub enum ImageRegistryError {
    /// An image could not be built.
    #[error(transparent)]
    BuildImage(#[from] ImageBuildError),
    /// A binary's version or libraries could not be determined.
    #[error(transparent)]
    InspectBinary(#[from] ProcessError),
    #[error("cannot read {}", path.display())]
    ReadBinary { path: PathBuf, source: std::io::Error },
    /// The port is in use, or the registry did not start.
    #[error("the image registry is not listening on port {REGISTRY_PORT}")]
    Serve(#[source] std::io::Error),
}

/// Starts the server in the bridge's namespace, and waits until it serves.
pub(super) fn spawn_registry(lab: &Lab) -> Result<(), TalosLabError> {
    let mut command = detached_exec_command(lab.defib_lab_executable(), LabNamespace::Bridge, None);
    command.arg(lab.defib_lab_executable()).arg("talos-images");
    spawn_detached(command, &lab.layout().run_dir().join("images.log"))?;
    let started = Instant::now();
    let bridge = lab.layout().namespace_file(LabNamespace::Bridge);
    loop {
        match namespace::run_in_namespace(&bridge, || TcpStream::connect((GATEWAY_ADDRESS, REGISTRY_PORT)))? {
            Ok(_) => return Ok(()),
            Err(source) if started.elapsed() > STARTUP_TIMEOUT => return Err(ImageRegistryError::Serve(source).into()),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// The registry's content type and body for each URL path.
type RegistryContent = BTreeMap<String, (&'static str, Vec<u8>)>;

/// Packs the images and serves them until the process ends.
///
/// # Errors
/// [`ImageRegistryError`].
pub fn serve_talos_image_registry() -> Result<(), ImageRegistryError> {
    let layout = LabLayout::default();
    let mut content = RegistryContent::new();
    let mut images = Vec::new();
    let kubelet_tools = Vec::from_iter(KUBELET_TOOLS.into_iter().filter(|tool| layout.binary_symlink(tool).exists()));
    for name in BINARIES {
        images.push((
            name,
            format!("v{}", query_binary_version(&layout.binary_symlink(name))?),
            build_image(&layout, name, if name == "kubelet" { &kubelet_tools } else { &[] })?,
        ));
    }
    for tag in PAUSE_TAGS {
        images.push(("pause", tag.to_owned(), OciImage::build_pause_image()?));
    }
    for (name, tag, image) in images {
        let manifest_media_type = "application/vnd.oci.image.manifest.v1+json";
        for reference in [tag, image.digest()] {
            content.insert(format!("/v2/{name}/manifests/{reference}"), (manifest_media_type, image.manifest.clone()));
        }
        for blob in [image.config, image.layer] {
            let path = format!("/v2/{name}/blobs/{}", crate::node_components::image::blob_digest(&blob));
            content.insert(path, ("application/octet-stream", blob));
        }
    }
    let listener = TcpListener::bind((GATEWAY_ADDRESS, REGISTRY_PORT)).map_err(ImageRegistryError::Serve)?;
    let content = Arc::new(content);
    for stream in listener.incoming().flatten() {
        let content = Arc::clone(&content);
        // A client that disconnected will retry.
        std::thread::spawn(move || drop(handle_request(&stream, &content)));
    }
    Ok(())
}

/// Builds the image of one of the lab's binaries. `tools` are further binaries of the lab.
pub(crate) fn build_image(layout: &LabLayout, name: &str, tools: &[&str]) -> Result<OciImage, ImageRegistryError> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|source| ImageRegistryError::ReadBinary { path: path.into(), source })
    };
    let binary = layout.binary_symlink(name);
    let mut libraries = Vec::new();
    let mut needed = loader_and_libraries(&binary)?;
    for tool in tools {
        needed.extend(loader_and_libraries(&layout.binary_symlink(tool))?);
    }
    for library in needed {
        libraries.push((library.to_string_lossy().trim_start_matches('/').to_owned(), read(&library)?));
    }
    for tool in tools {
        libraries.push((format!("usr/local/bin/{tool}"), read(&layout.binary_symlink(tool))?));
    }
    Ok(OciImage::with_binary(&format!("usr/local/bin/{name}"), &read(&binary)?, &libraries)?)
}

fn handle_request(stream: &TcpStream, content: &RegistryContent) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines().take(MAX_REQUEST_LINES);
    let request_line = lines.next().transpose()?.unwrap_or_default();
    lines.find(|line| line.as_ref().is_ok_and(String::is_empty));
    let mut parts = request_line.split(' ');
    let method = parts.next().unwrap_or_default();
    let target = parts.next().unwrap_or_default();
    let path = Path::new(target.split('?').next().unwrap_or_default()).to_string_lossy().into_owned();
    let empty = ("application/json", b"{}".to_vec());
    let found = content.get(&path).or((path.trim_end_matches('/') == "/v2").then_some(&empty));
    let (status, (content_type, body)) = found.map_or(("404 Not Found", &empty), |found| ("200 OK", found));
    let digest = crate::node_components::image::blob_digest(body);
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nDocker-Content-Digest: {digest}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    let mut stream = stream;
    stream.write_all(head.as_bytes())?;
    if method == "GET" { stream.write_all(body) } else { Ok(()) }
}
