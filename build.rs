//! Build script: embeds the commit hash for `redoubt --version`, and gives the linker the list of hot functions.

use std::path::Path;
use std::process::Command;

const HOT_FUNCTIONS_SCRIPT: &str = "packaging/hot-functions.ld";

fn main() {
    emit_function_order_linker_script();
    let commit = run_git(&["rev-parse", "--short=12", "HEAD"]);
    println!("cargo::rustc-env=REDOUBT_COMMIT={}", commit.as_deref().unwrap_or("unknown commit"));
    println!("cargo::rerun-if-changed=build.rs");
    let branch = run_git(&["symbolic-ref", "--quiet", "HEAD"]);
    // A packed branch ref has no file, and cargo treats a missing file as changed. The reflog shows new commits in that
    // case.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) =
            run_git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

/// Passes the linker a script that groups hot functions together. This is done only for the default linker, because
/// mold and gold do not read such a script.
fn emit_function_order_linker_script() {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let is_default_linker =
        variable("RUSTC_LINKER").is_empty() && !flags.contains("-fuse-ld") && !flags.contains("linker");
    let is_quick_build = variable("RUSTC_WORKSPACE_WRAPPER").ends_with("quick-rustc");
    if variable("PROFILE") == "release" && !is_quick_build && is_default_linker {
        println!("cargo::rerun-if-changed={HOT_FUNCTIONS_SCRIPT}");
        // Use a copy, because the target directory may outlive this checkout.
        let script = Path::new(&variable("OUT_DIR")).join("hot-functions.ld");
        std::fs::copy(HOT_FUNCTIONS_SCRIPT, &script).expect("the script is in the sources");
        println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    }
}

/// Runs git on this checkout's own `.git` only, because unpacked sources may lie inside another project's repository.
fn run_git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
