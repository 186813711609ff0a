//! The images of the control plane, served to Talos on the bridge: each has one program of the lab's in it.
//!
//! Read only, over plain HTTP, and only as far as containerd asks (the distribution specification of OCI).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{OF_BRIDGE, TalosError};
use crate::lab::Lab;
use crate::layout::{GATEWAY, Layout};
use crate::node::image::{Image, ImageError};
use crate::programs::reported_version;
use crate::system::libraries::runtime_files;
use crate::system::namespace;
use crate::system::process::{ProcessError, leave_running};

/// Where they are served, on the bridge.
pub(crate) const PORT: u16 = 5000;
/// For the images to be packed.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// A request has a few lines.
const LINES_MAX: usize = 64;

/// The programs that have an image. Its tag is the program's version.
const PROGRAMS: [&str; 4] = ["etcd", "kubelet", "kube-apiserver", "kube-controller-manager"];
/// The tags of the sandbox image that containerd may ask for.
const PAUSE_TAGS: [&str; 2] = ["3.10", "3.10.1"];

/// Why there are no images.
#[derive(Debug, thiserror::Error)]
pub enum ImagesError {
    /// One could not be packed.
    #[error(transparent)]
    Pack(#[from] ImageError),
    /// The version or the libraries of a program are unknown.
    #[error(transparent)]
    Inspect(#[from] ProcessError),
    /// A program could not be read.
    #[error("cannot read {}", path.display())]
    Program {
        /// The program.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The port is taken, or nobody serves.
    #[error("no images are served on port {PORT}")]
    Serve(#[source] std::io::Error),
}

/// Starts the server in the bridge's namespace, and waits until it serves.
pub(super) fn start(lab: &Lab) -> Result<(), TalosError> {
    let mut command = Command::new(lab.program_file());
    command.args(["exec", "--detach", OF_BRIDGE.place.name(), "--"]).arg(lab.program_file()).arg("talos-images");
    leave_running(command, &lab.layout().run().join("images.log"))?;
    let began = Instant::now();
    let bridge = lab.layout().namespace(OF_BRIDGE.place);
    loop {
        match namespace::inside(&bridge, || TcpStream::connect((GATEWAY, PORT)))? {
            Ok(_) => return Ok(()),
            Err(source) if began.elapsed() > SERVES_WITHIN => return Err(ImagesError::Serve(source).into()),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// What is served: each document by its place, with the kind of its content.
type Served = BTreeMap<String, (&'static str, Vec<u8>)>;

/// Packs the images and serves them until the process ends.
///
/// # Errors
/// [`ImagesError`].
pub fn serve() -> Result<(), ImagesError> {
    let layout = Layout::default();
    let mut served = Served::new();
    let mut images = Vec::new();
    for name in PROGRAMS {
        images.push((name, format!("v{}", reported_version(&layout.program(name))?), pack(&layout, name)?));
    }
    for tag in PAUSE_TAGS {
        images.push(("pause", tag.to_owned(), Image::waiting()?));
    }
    for (name, tag, image) in images {
        let manifest = "application/vnd.oci.image.manifest.v1+json";
        for place in [tag, image.digest()] {
            served.insert(format!("/v2/{name}/manifests/{place}"), (manifest, image.manifest.clone()));
        }
        for blob in [image.config, image.layer] {
            let place = format!("/v2/{name}/blobs/{}", crate::node::image::name(&blob));
            served.insert(place, ("application/octet-stream", blob));
        }
    }
    let listener = TcpListener::bind((GATEWAY, PORT)).map_err(ImagesError::Serve)?;
    let served = Arc::new(served);
    for stream in listener.incoming().flatten() {
        let served = Arc::clone(&served);
        // Who asked and went away asks again.
        std::thread::spawn(move || drop(answer(&stream, &served)));
    }
    Ok(())
}

fn pack(layout: &Layout, name: &str) -> Result<Image, ImagesError> {
    let read = |path: &Path| std::fs::read(path).map_err(|source| ImagesError::Program { path: path.into(), source });
    let program = layout.program(name);
    let mut libraries = Vec::new();
    for library in runtime_files(&program)? {
        libraries.push((library.to_string_lossy().trim_start_matches('/').to_owned(), read(&library)?));
    }
    Ok(Image::of(&format!("usr/local/bin/{name}"), &read(&program)?, &libraries)?)
}

fn answer(stream: &TcpStream, served: &Served) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines().take(LINES_MAX);
    let first = lines.next().transpose()?.unwrap_or_default();
    lines.find(|line| line.as_ref().is_ok_and(String::is_empty));
    let mut words = first.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let place = Path::new(target.split('?').next().unwrap_or_default()).to_string_lossy().into_owned();
    let nothing = ("application/json", b"{}".to_vec());
    let found = served.get(&place).or((place.trim_end_matches('/') == "/v2").then_some(&nothing));
    let (status, (kind, body)) = found.map_or(("404 Not Found", &nothing), |found| ("200 OK", found));
    let digest = crate::node::image::name(body);
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nDocker-Content-Digest: {digest}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    let mut stream = stream;
    stream.write_all(head.as_bytes())?;
    if method == "GET" { stream.write_all(body) } else { Ok(()) }
}
