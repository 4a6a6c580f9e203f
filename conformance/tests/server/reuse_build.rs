//! Tests that `tools/reuse-build` avoids recompiling in a fresh clone, and never leaves a stale binary.

use redoubt_conformance::{project_path, scratch_dir};
use std::process::Command;

#[test]
fn only_changed_sources_are_recompiled() {
    let dir = scratch_dir("reuse-build");
    let check = |script: &str, expect: (bool, &str)| {
        let mut shell = Command::new("bash");
        shell.args(["-ec", script]).current_dir(&dir).env("CARGO_TARGET_DIR", dir.join("target"));
        shell.env_remove("CARGO_BUILD_BUILD_DIR").env_remove("RUSTC_WORKSPACE_WRAPPER");
        let output = shell.env("TOOL", project_path("tools/reuse-build")).output().expect("bash runs");
        let [printed, log] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert_eq!((log.contains("Compiling"), printed.trim()), expect, "{script}: {log}");
    };
    check(
        r#"mkdir -p a/src a/tools; cd a; cp "$TOOL" tools; echo 'fn main() { print!("old") }' >src/main.rs
           printf '[package]\nname = "redoubt"\nedition = "2024"\n[workspace]\n' >Cargo.toml
           git init -q; git add .; tools/reuse-build cargo run"#,
        (true, "old"),
    );
    check("cp -r a b; b/tools/reuse-build cargo run", (false, "old"));
    check("sed -i s/old/new/ b/src/main.rs; b/tools/reuse-build cargo run", (true, "new"));
    // Cargo on its own would treat this older file as already built.
    check("a/tools/reuse-build cargo run", (true, "old"));
    check("cd a; sed -i s/old/other/ src/main.rs; cargo run", (true, "other"));
    check("sed -i s/other/old/ a/src/main.rs; a/tools/reuse-build cargo run", (true, "old"));
}
