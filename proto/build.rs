//! Compiles the .proto files to Rust, without protoc.

use prost::Message;
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::Type;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "synod/admin/v1/admin.proto",
        "synod/admin/v1/backup.proto",
        "synod/peer/v1/peer.proto",
        "synod/v1/checkpoints.proto",
        "synod/v1/cluster.proto",
        "synod/v1/consumers.proto",
        "synod/v1/errors.proto",
        "synod/v1/locks.proto",
        "synod/v1/log.proto",
        "synod/v1/machines.proto",
        "synod/v1/queues.proto",
        "synod/v1/schedules.proto",
        "synod/v1/tables.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed=proto/{file}");
    }
    let mut descriptors = protox::compile(files, ["proto"])?;
    let out = std::env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?;
    let out = std::path::Path::new(&out);
    std::fs::write(out.join("descriptors.binpb"), descriptors.encode_to_vec())?;
    let mut socket = descriptors.clone();
    socket.file.retain(|file| !matches!(file.package(), "synod.admin.v1" | "synod.peer.v1"));
    std::fs::write(out.join("socket.binpb"), socket.encode_to_vec())?;
    // Comments are most of the descriptors, and a command that prints JSON should not wait for them to be decoded.
    let mut bare = descriptors.clone();
    bare.file.retain(|file| file.package() != "synod.peer.v1");
    bare.file.iter_mut().for_each(|file| file.source_code_info = None);
    std::fs::write(out.join("bare.binpb"), bare.encode_to_vec())?;
    keep_appends_encoded(&mut descriptors);
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .codec_path("crate::codec::Codec")
        .server_mod_attribute(".", "#[cfg(feature = \"server\")]")
        // Reasons are added: whoever goes by them bears one that it does not know.
        .enum_attribute("synod.v1.Reason", "#[non_exhaustive]")
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}

/// Generates `AppendStreamRequest.appends` as bytes, which is the same on the wire. A member then decodes each append in place
/// (`AppendView`), instead of allocating a string for each type, tag and header.
fn keep_appends_encoded(descriptors: &mut FileDescriptorSet) {
    let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
    for message in messages.filter(|message| message.name() == "AppendStreamRequest") {
        for field in message.field.iter_mut().filter(|field| field.name() == "appends") {
            field.set_type(Type::Bytes);
            field.type_name = None;
        }
    }
}
