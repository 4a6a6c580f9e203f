//! Fuzzes archive objects by corrupting their content or name while keeping the checksum valid. A restore must succeed
//! or report an error.

use super::Fuzzer;
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MAGIC: &[u8] = b"RdArch\x01\x00";
const HEADER_BYTES: usize = 12;
/// The folder of each kind of object, and whether its content is binary.
const OBJECT_KINDS: [(&str, bool); 5] =
    [("log", true), ("images", true), ("bases", false), ("files", false), ("points", false)];

#[test]
fn restore_handles_corrupted_archive_objects() {
    let home = scratch_dir("fuzz-archive");
    let folder = create_archive(&home.join("data"));
    assert_eq!(restore(&folder, &home.join("restored")), Ok(true));
    Fuzzer::run("fuzz-restore", |fuzzer| {
        for (kind, is_binary) in OBJECT_KINDS {
            let files = fs::read_dir(folder.join(kind)).expect(kind).flatten();
            let mut names =
                Vec::from_iter(files.map(|file| format!("{kind}/{}", file.file_name().display())));
            names.sort();
            let name = &names[fuzzer.random_below(names.len())];
            let object = fs::read(folder.join(name)).expect("an object");
            let content = zstd::decode_all(&object[HEADER_BYTES..]).expect("one frame");
            assert!(object.starts_with(MAGIC), "{name}");
            let (new_name, new_content) = match fuzzer.random_below(3) {
                0 => (mutate_name(fuzzer, name), content),
                _ if is_binary => (name.clone(), fuzzer.mutate_bytes(&content)),
                _ => (name.clone(), fuzzer.mutate_text(&content)),
            };
            fs::remove_file(folder.join(name)).expect("removed");
            fs::write(folder.join(&new_name), encode_object(&new_name, &new_content)).expect("written");
            if let Err(failure) = restore(&folder, &home.join("restored")) {
                let start = &new_content[..new_content.len().min(500)];
                fuzzer.failures.insert(failure, format!("{new_name}: {}", start.escape_ascii()));
            }
            fs::remove_file(folder.join(new_name))
                .and_then(|()| fs::write(folder.join(name), object))
                .expect("put back");
        }
    });
    fs::remove_dir_all(home).expect("removed");
}

/// Creates an archive with a base backup, some log and a restore point, stops its server, and returns its folder.
fn create_archive(dir: &Path) -> PathBuf {
    let server = Server::start_with(dir, unused_port(), &["-carchive_mode=on"]);
    let ctl = |words: &[&str]| {
        let output =
            Command::new(redoubt_binary()).args(["ctl", "backup"]).args(words).arg("-D").arg(dir).output();
        output.ok().filter(|output| output.status.success()).expect("ctl backup works").stdout
    };
    ctl(&["create"]);
    server.psql(
        "CREATE TABLE t AS SELECT generate_series(1, 1000) n; COMMIT; SELECT pg_create_restore_point('here')",
    );
    assert_eq!(server.stop(), Some(0));
    let list: serde_json::Value = serde_json::from_slice(&ctl(&["list", "--json"])).expect("JSON");
    list["location"].as_str().expect("a path").into()
}

/// Returns the object name with a different number in one field.
fn mutate_name(fuzzer: &mut Fuzzer, name: &str) -> String {
    let (kind, rest) = name.split_once('/').expect("a folder");
    let mut fields = Vec::from_iter(rest.split('-').map(String::from));
    let (at, number) = (
        fuzzer.random_below(fields.len()),
        [0, 1, 2, 1 << 32, i64::MAX as u64, u64::MAX][fuzzer.random_below(6)],
    );
    fields[at] = if at < 2 { format!("{number:016X}") } else { number.to_string() };
    format!("{kind}/{}", fields.join("-"))
}

fn encode_object(name: &str, content: &[u8]) -> Vec<u8> {
    let frame = zstd::bulk::compress(content, 1).expect("packed");
    let checksum = crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), &frame);
    [MAGIC, &checksum.to_le_bytes(), &frame].concat()
}

/// Runs a restore and returns whether it succeeded. Returns an error if it panics, runs out of memory or does not
/// finish.
fn restore(folder: &Path, to: &Path) -> Result<bool, String> {
    let mut command = Command::new("prlimit");
    command.args(["--data=2000000000", "--cpu=60"]).arg(redoubt_binary());
    let output =
        command.args(["restore", "--from"]).arg(folder).arg("-D").arg(to).output().expect("it starts");
    let _may_be_missing = fs::remove_dir_all(to);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!said.contains("its checksum is wrong"), "{said}");
    match said.split_once("panicked at ") {
        Some((_, panic)) => Err(panic.lines().take(2).collect()),
        None if output.status.code().is_none() => Err(format!("{}: {said}", output.status)),
        None => Ok(output.status.success()),
    }
}
