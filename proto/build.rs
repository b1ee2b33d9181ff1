//! Generates the messages between members and the records on disk from the `.proto` files.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    #[cfg(feature = "peer")]
    tonic_prost_build::configure()
        // Payloads share the received buffer instead of copying it.
        .bytes(".")
        // Maps are ordered, so that equal records have equal bytes on all members.
        .btree_map(".")
        .build_transport(false)
        .compile_fds(protox::compile(["state.proto", "log.proto", "peer.proto"], ["."])?)?;
    Ok(())
}
