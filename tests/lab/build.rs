//! Compiles the protocols that the lab speaks: the Talos APIs as a server, and the container runtime's as a client.
//! Needs `protoc`, or the binary that `PROTOC` names.

fn main() -> std::io::Result<()> {
    let talos_protos = "../../src/clusters/client/talos/wire";
    let lab_protos = "src/machined/wire";
    let files =
        |dir: &str, names: &[&str]| -> Vec<String> { names.iter().map(|name| format!("{dir}/{name}.proto")).collect() };
    // The lab has its own resource messages, because defib reads fewer fields. defib never queries the time.
    let server_proto_groups =
        [[files(talos_protos, &["machine"]), files(lab_protos, &["time"])].concat(), files(lab_protos, &["state"])];
    let client_protos = files(lab_protos, &["runtime", "health"]);
    for proto in server_proto_groups.iter().flatten().chain(&client_protos) {
        println!("cargo::rerun-if-changed={proto}");
    }
    // The simulated Talos API answers the calls of an etcd restore with Unimplemented.
    for (files, has_stubs) in server_proto_groups.into_iter().zip([true, false]) {
        tonic_prost_build::configure()
            .build_client(false)
            .generate_default_stubs(has_stubs)
            .compile_protos(&files, &[lab_protos.to_owned(), talos_protos.to_owned()])?;
    }
    tonic_prost_build::configure().build_server(false).compile_protos(&client_protos, &[lab_protos.to_owned()])
}
