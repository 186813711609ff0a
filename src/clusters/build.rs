//! Generates the client of the part of Talos's API that defib speaks. Needs `protoc`, or what `PROTOC` names.

fn main() -> Result<(), String> {
    let folder = "client/talos/wire";
    let protos = ["machine", "state"].map(|name| format!("{folder}/{name}.proto"));
    for proto in &protos {
        println!("cargo::rerun-if-changed={proto}");
    }
    println!("cargo::rerun-if-env-changed=PROTOC");
    tonic_prost_build::configure().build_server(false).compile_protos(&protos, &[folder.to_owned()]).map_err(|error| {
        format!(
            "{folder} was not compiled: {error}. Run `make build-tools`, or install protoc: the package is \
             protobuf-compiler (Debian, Ubuntu) or protobuf (elsewhere)"
        )
    })
}
