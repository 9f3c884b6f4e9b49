//! Generates messages and services from `narthex/v1/*.proto`. Needs no installed `protoc`.

use std::error::Error;

const FILES: [&str; 15] = [
    "narthex/v1/frame.proto",
    "narthex/v1/raft.proto",
    "narthex/v1/control_plane.proto",
    "narthex/v1/cluster_map.proto",
    "narthex/v1/peer.proto",
    "narthex/v1/ingester.proto",
    "narthex/v1/store.proto",
    "narthex/v1/tasks.proto",
    "narthex/v1/scraper.proto",
    "narthex/v1/covering.proto",
    "narthex/v1/rules.proto",
    "narthex/v1/usage.proto",
    "narthex/v1/reloads.proto",
    "narthex/v1/receiver.proto",
    "narthex/v1/query_lists.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    FILES.iter().for_each(|file| println!("cargo:rerun-if-changed={file}"));
    let descriptors = protox::compile(FILES, ["."])?;
    let mut builder = tonic_prost_build::configure().bytes(".").build_transport(false);
    // Every request has these fields, and few use them.
    for field in ["targets", "metadata", "rules"] {
        builder = builder.boxed(format!(".narthex.v1.RequestFields.{field}"));
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
