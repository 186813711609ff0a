//! Compiles the messages of the protocols that the lab speaks: Talos's APIs, as a server, and the container runtime's,
//! as a client. Needs `protoc`, or what `PROTOC` names.

fn main() -> std::io::Result<()> {
    let (talos, own) = ("../../src/clusters/client/talos/wire", "src/machined/wire");
    let files = |folder: &str, names: &[&str]| -> Vec<String> {
        names.iter().map(|name| format!("{folder}/{name}.proto")).collect()
    };
    // What is told of a resource is the lab's own: the program reads less of it. It never asks for the time.
    let served = [[files(talos, &["machine"]), files(own, &["time"])].concat(), files(own, &["state"])];
    let asked = files(own, &["runtime", "health"]);
    for proto in served.iter().flatten().chain(&asked) {
        println!("cargo::rerun-if-changed={proto}");
    }
    for files in served {
        tonic_prost_build::configure()
            .build_client(false)
            .compile_protos(&files, &[own.to_owned(), talos.to_owned()])?;
    }
    tonic_prost_build::configure().build_server(false).compile_protos(&asked, &[own.to_owned()])
}
