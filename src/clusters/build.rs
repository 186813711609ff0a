//! Generates the client for the part of the Talos API that defib uses. Needs `protoc`, or the binary that `PROTOC`
//! names.

fn main() -> Result<(), String> {
    let dir = "client/talos/wire";
    let protos = ["machine", "state"].map(|name| format!("{dir}/{name}.proto"));
    for proto in &protos {
        println!("cargo::rerun-if-changed={proto}");
    }
    println!("cargo::rerun-if-env-changed=PROTOC");
    let generator =
        tonic_prost_build::configure().build_server(false).codec_path("crate::client::talos::codec::SmallBufferCodec");
    generator.compile_protos(&protos, &[dir.to_owned()]).map_err(|error| {
        format!(
            "failed to compile {dir}: {error}. Run `make build-tools`, or install protoc from the package \
             protobuf-compiler (Debian, Ubuntu) or protobuf (other systems)"
        )
    })
}
