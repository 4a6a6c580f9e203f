//! Checks project rules that the compiler cannot: layering, file lengths, stored names, and paths mentioned in
//! documents.

#[path = "tidy/retired_names.rs"]
mod retired_names;
#[path = "tidy/stored_names.rs"]
mod stored_names;

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each crate, with the workspace crates that it may import. An unlisted crate fails the test, so that every new crate
/// declares its layer. (`docs` and `ARCHITECTURE.md` explain the order.)
#[rustfmt::skip]
const CRATE_LAYERS: &[(&str, &[&str])] = &[
    ("page", &[]),
    ("protocol", &["page"]),
    ("crypto", &[]),
    ("io", &[]),
    ("node", &["crypto", "page", "protocol", "io"]),
    ("client", &["page", "protocol"]),
    ("embedded", &["page", "protocol", "io", "node", "client"]),
    ("metadata", &["crypto", "client"]),
    ("quic", &["crypto", "page", "protocol", "io", "node", "client"]),
    ("s3", &["crypto"]),
    ("archive", &["s3", "crypto", "page", "protocol", "io", "client"]),
    ("crash-sim", &["io"]),
    ("sim", &["crash-sim", "crypto", "page", "protocol", "io", "node"]),
    ("version", &[]),
    ("error", &[]),
    ("interrupts", &["error"]),
    ("functions", &["interrupts", "error", "version"]),
    ("sql", &["interrupts", "error", "version"]),
    ("buffer", &["crypto", "page", "client", "interrupts", "error", "version"]),
    ("txn", &["page", "buffer", "interrupts", "error", "version"]),
    ("access", &["page", "buffer", "txn", "functions", "error"]),
    ("catalog", &["page", "buffer", "txn", "access", "functions", "error", "version"]),
    ("analyze", &["sql", "catalog", "functions", "error", "version"]),
    ("plan", &["sql", "analyze", "catalog", "functions", "error", "version"]),
    ("exec", &["crypto", "page", "plan", "analyze", "catalog", "access", "txn", "buffer", "functions", "error", "version"]),
    ("columnar", &["exec", "plan", "analyze", "access", "txn", "buffer", "functions", "error", "version"]),
    ("statement", &["page", "exec", "plan", "analyze", "sql", "catalog", "access", "txn", "buffer", "functions", "error", "version"]),
    ("routines", &["statement", "page", "exec", "plan", "analyze", "sql", "catalog", "txn", "functions", "error", "version"]),
    ("extensions", &["sql", "catalog", "functions", "error", "version"]),
    ("postgis", &["extensions", "catalog", "functions", "error", "version"]),
    ("commands", &["s3", "crypto", "extensions", "routines", "statement", "page", "exec", "plan", "analyze", "sql", "catalog", "access", "txn", "buffer", "functions", "error", "version"]),
    ("session", &["extensions", "commands", "routines", "statement", "page", "exec", "plan", "analyze", "sql", "catalog", "access", "txn", "buffer", "functions", "error", "version"]),
    ("wire", &["session", "crypto", "functions", "error", "version", "page"]),
    ("console", &["wire", "error"]),
    ("data-api", &["wire", "session", "sql", "functions", "error"]),
    ("conformance", &[]),
    ("bench", &["conformance"]),
];

/// The modules of the binary, lowest layer first. Each may import those before it.
const BINARY_MODULE_LAYERS: &str = "error signals program progress import datadir instance backup managed_branches cluster admin launch cli lib main";

/// The maximum length of a source file.
const MAX_FILE_LINES: usize = 600;
/// The maximum length of a function in lines, except for the functions listed in `conformance/long_functions.txt`.
const MAX_FUNCTION_LINES: usize = 80;
/// The maximum number of places in the code that may downcast to the concrete session type. This limit may only be
/// lowered.
const MAX_SESSION_DOWNCASTS: usize = 1;

fn repo_root() -> PathBuf {
    redoubt_conformance::project_path("")
}

fn tracked_files(pattern: &str) -> Vec<PathBuf> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard", pattern])
        .current_dir(repo_root())
        .output()
        .expect("git runs");
    assert!(output.status.success(), "git ls-files failed");
    String::from_utf8(output.stdout).expect("paths are UTF-8").lines().map(PathBuf::from).collect()
}

fn read_repo_file(path: &Path) -> String {
    std::fs::read_to_string(repo_root().join(path))
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn cargo_metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(repo_root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON")
}

/// Returns the workspace packages with their normal (non-dev, non-build) dependencies.
fn package_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let text = |value: &Value| value.as_str().expect("a string").to_string();
    cargo_metadata()["packages"]
        .as_array()
        .expect("packages")
        .iter()
        .map(|package| {
            let dependencies = package["dependencies"]
                .as_array()
                .expect("dependencies")
                .iter()
                .filter(|dependency| dependency["kind"].is_null())
                .map(|dependency| text(&dependency["name"]))
                .collect();
            (text(&package["name"]), dependencies)
        })
        .collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let layers: BTreeMap<&str, &[&str]> = CRATE_LAYERS.iter().copied().collect();
    let mut wrong = Vec::new();
    for (name, dependencies) in package_dependencies() {
        // The binary ties everything together, so it may import any crate that it starts.
        if name == "redoubt" || name == "redoubt-server" {
            continue;
        }
        let short = name.strip_prefix("redoubt-").expect("our crates are named redoubt-*");
        let Some(allowed) = layers.get(short) else {
            wrong.push(format!("{name} has no place in the table of layers"));
            continue;
        };
        for dependency in &dependencies {
            if let Some(ours) = dependency.strip_prefix("redoubt-")
                && !allowed.contains(&ours)
            {
                wrong.push(format!("{name} may not import {dependency}"));
            }
            if (dependency.starts_with("datafusion") || dependency.starts_with("arrow"))
                && short != "columnar"
            {
                wrong.push(format!("{name} may not import {dependency}: only columnar knows DataFusion"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the top-level modules that a module's code refers to in paths. The module is `depth` levels below the crate
/// root.
fn referenced_modules(code: &str, depth: usize) -> BTreeSet<String> {
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let word =
        |text: &str| text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let mut named = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let mut braces = 0;
        named.insert(word(path));
        for (at, c) in path.char_indices() {
            braces += i32::from(c == '{') - i32::from(c == '}');
            match (braces, c) {
                (..=0, _) => break,
                (1, '{' | ',') => named.extend([word(&path[at + 1..])]),
                _ => {}
            }
        }
    }
    named.remove("");
    named
}

#[test]
fn the_modules_of_the_binary_respect_their_layers() {
    let sample = "use crate::{a::{x, y},\n b}; crate::c::z(1, w); super::v; super::super::d";
    assert_eq!(Vec::from_iter(referenced_modules(sample, 2)), ["a", "b", "c", "d"]);
    let level = |name: &str| BINARY_MODULE_LAYERS.split(' ').position(|layer| layer == name);
    let mut wrong = Vec::new();
    for path in tracked_files("src/*.rs") {
        let (text, module) = (read_repo_file(&path), path.with_extension(""));
        let layer = module.iter().nth(1).expect("it is below src").to_string_lossy();
        let code =
            Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with("//"))).join("\n");
        assert!(level(&layer).is_some(), "{} has no place in the order of layers", path.display());
        let named = referenced_modules(&code, module.iter().count() - 1);
        let above = named.iter().map(String::as_str).filter(|name| level(name) > level(&layer));
        let of_cli = ["clap::", "indicatif::", "print!(", "println!(", "stdout()", "stderr()"];
        let of_cli = of_cli.into_iter().filter(|word| layer != "cli" && code.contains(word));
        wrong.extend(above.chain(of_cli).map(|name| format!("{} may not use {name}", path.display())));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Checks that the crates without I/O are `no_std`, so that they cannot use a clock, a socket or a file.
#[test]
fn pure_crates_are_no_std() {
    for path in ["storage/page/src/lib.rs", "storage/protocol/src/lib.rs"] {
        assert!(read_repo_file(Path::new(path)).contains("#![no_std]"), "{path} must be no_std");
    }
}

#[test]
fn files_are_short_and_free_of_banned_constructs() {
    let mut wrong = Vec::new();
    for path in tracked_files("*.rs") {
        let text = read_repo_file(&path);
        let lines = text.lines().count();
        if lines > MAX_FILE_LINES {
            wrong.push(format!("{}: {lines} lines, more than {MAX_FILE_LINES}", path.display()));
        }
        // Examples are benchmarks, which may sleep in order to run for a given time.
        let measures = path.components().any(|part| part.as_os_str() == "examples");
        // Each pattern is written in two halves, so that this file does not match itself.
        for banned in [
            concat!("todo", "!("),
            concat!("unimplemented", "!("),
            concat!("#[ign", "ore"),
            concat!("thread::", "sleep("),
        ] {
            if measures && banned.starts_with("thread") {
                continue;
            }
            if let Some(line) =
                text.lines().position(|line| line.contains(banned) && !line.trim_start().starts_with("//"))
            {
                wrong.push(format!("{}:{}: {banned} has no place here", path.display(), line + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the name, first line and length of each function in a formatted file. A function ends at the closing line
/// with the same indentation.
fn function_spans(text: &str) -> Vec<(&str, usize, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_qualifier = |word: &&str| word.starts_with("pub") || ["const", "async", "unsafe"].contains(word);
    let function_at = |at: usize| {
        let mut words = lines[at].split_whitespace().skip_while(is_qualifier);
        words.next().filter(|word| *word == "fn")?;
        let name = words.next()?.split(['(', '<']).next()?;
        let ends = |line: &&str| {
            indent(line) == indent(lines[at])
                && line.ends_with(['}', ';'])
                && (*line == lines[at] || line.trim_start().starts_with(['}', ')']))
        };
        Some((name, at + 1, lines[at..].iter().position(ends)? + 1))
    };
    (0..lines.len()).filter_map(function_at).collect()
}

#[test]
fn functions_fit_a_screen() {
    assert_eq!(function_spans("fn a();\npub fn b(\n) {\n    {}\n}\n"), [("a", 1, 1), ("b", 2, 4)]);
    let mut long: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for path in tracked_files("*.rs") {
        for (name, line, length) in function_spans(&read_repo_file(&path)) {
            if length > MAX_FUNCTION_LINES {
                long.entry(name.into()).or_default().push(format!("{}:{line}: {length}", path.display()));
            }
        }
    }
    let exempt = read_repo_file(Path::new("conformance/long_functions.txt"));
    long.retain(|name, places| places.len() > exempt.lines().filter(|line| line == name).count());
    assert!(long.is_empty(), "longer than {MAX_FUNCTION_LINES} lines: {long:#?}");
}

/// Checks that every path which a document puts in backticks or links to exists. A path may be relative to the
/// document's directory or an ancestor, or be a suffix of a path below that directory. Words in capitals match any
/// name.
#[test]
fn paths_mentioned_in_documents_exist() {
    let (files, mut missing) = (tracked_files("*"), Vec::new());
    for document in tracked_files("*.md") {
        let home = document.parent().expect("a file has a directory");
        let prose: String = read_repo_file(&document).split("```").step_by(2).collect();
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        for named in prose.split('`').skip(1).step_by(2).chain(links) {
            let begins_here = |(first, _)| {
                [repo_root(), repo_root().join(home)].iter().any(|base| base.join(first).is_dir())
            };
            let is_path = named.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
                && (!named.starts_with(['/', '.']) || named.starts_with("../"))
                && (named.ends_with(".md") || !named.contains(char::is_uppercase))
                && (named.ends_with(".rs")
                    || named.ends_with(".md")
                    || named.split_once('/').is_some_and(begins_here));
            if is_path
                && !home.ancestors().any(|base| repo_root().join(base).join(named).exists())
                && !files.iter().any(|file| file.starts_with(home) && file.ends_with(named))
            {
                missing.push(format!("{} names {named}, which does not exist", document.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn hard_subsystems_have_a_readme() {
    for path in [
        "README.md",
        "ARCHITECTURE.md",
        "LICENSE",
        "docs/concepts.md",
        "storage/page/FORMAT.md",
        "storage/protocol/MESSAGES.md",
        "storage/page/README.md",
        "storage/protocol/README.md",
        "storage/node/README.md",
        "storage/client/README.md",
        "engine/buffer/README.md",
        "engine/txn/README.md",
        "engine/access/src/heap/README.md",
        "engine/access/src/btree/README.md",
        "engine/catalog/README.md",
        "wire/README.md",
        "conformance/README.md",
    ] {
        let text = read_repo_file(Path::new(path));
        assert!(text.lines().count() >= 10, "{path} says too little");
    }
}

/// Returns the dependencies and their features, as built for one selection of packages.
fn dependency_features(selection: &str) -> BTreeMap<String, String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", "{p}|{f}", selection])
        .current_dir(repo_root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("cargo tree prints words");
    let lines = text.lines().map(|line| line.trim_end_matches(" (*)"));
    lines.filter_map(|line| line.split_once('|')).map(|(name, on)| (name.into(), on.into())).collect()
}

/// Checks that `make run` and `make test` build dependencies with the same features. If tests need a dependency with
/// different features than the server does, it is built twice, along with everything that depends on it. That adds
/// minutes to `make try` after `make test`.
#[test]
fn run_and_test_build_the_same_dependencies() {
    let (server, all) = (dependency_features("--package=redoubt"), dependency_features("--workspace"));
    assert!(server.len() > 100, "the server has many dependencies");
    let differ: Vec<String> = server
        .iter()
        .filter(|(name, features)| all.get(*name) != Some(features))
        .map(|(name, features)| {
            format!("{name}: {features:?} for make run, {:?} for make test", all.get(name))
        })
        .collect();
    assert!(differ.is_empty(), "name these features in the workspace's Cargo.toml:\n{}", differ.join("\n"));
}

#[test]
fn session_downcast_count_stays_within_its_limit() {
    let downcast = concat!("Session", "::from_tx(");
    let count: usize =
        tracked_files("*.rs").iter().map(|path| read_repo_file(path).matches(downcast).count()).sum();
    assert!(count <= MAX_SESSION_DOWNCASTS, "{count} uses of {downcast}): take what you need as an argument");
}

/// Whether a doc comment has a fenced block that rustdoc would run.
fn has_doctest(text: &str) -> bool {
    let comments =
        text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut languages = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    languages.any(|language| !["text", "sql", "sh"].contains(&language))
}

/// Checks that there are no doctests, which `make test` would not run.
#[test]
fn there_are_no_doctests() {
    assert!(has_doctest("/// ```\n/// ```") && !has_doctest("//! ```text\n//! ```"));
    let found =
        Vec::from_iter(tracked_files("*.rs").into_iter().filter(|path| has_doctest(&read_repo_file(path))));
    assert!(found.is_empty(), "mark the block as text, or make it a unit test: {found:?}");
}

/// Returns every target in the workspace: its package name, cargo's metadata for it, and its root file relative to the
/// repository.
fn workspace_targets() -> Vec<(String, Value, PathBuf)> {
    let (metadata, mut targets) = (cargo_metadata(), Vec::new());
    let text = |value: &Value| value.as_str().expect("a string").to_string();
    for package in metadata["packages"].as_array().expect("packages") {
        for target in package["targets"].as_array().expect("targets") {
            let file = PathBuf::from(text(&target["src_path"]));
            let file = file.strip_prefix(text(&metadata["workspace_root"])).expect("it is in the checkout");
            targets.push((text(&package["name"]), target.clone(), file.into()));
        }
    }
    targets
}

#[test]
fn targets_with_testing_disabled_contain_no_tests() {
    for (package, _, file) in workspace_targets().into_iter().filter(|(_, target, _)| target["test"] == false)
    {
        let modules =
            if file.ends_with("lib.rs") { file.with_file_name("") } else { file.with_extension("") };
        for path in tracked_files(&modules.join("*.rs").to_string_lossy()).into_iter().chain([file]) {
            let has_tests = ["#[test]", "::test]"].iter().any(|mark| read_repo_file(&path).contains(mark));
            assert!(!has_tests, "{} has tests: remove `test = false` from {package}", path.display());
        }
    }
}

/// Checks that every test listed as long is an existing integration test. Otherwise a renamed test would silently enter
/// or leave the set that `make test` runs.
#[test]
fn every_test_listed_as_long_is_an_existing_integration_test() {
    let (targets, mut main) = (workspace_targets(), PathBuf::new());
    for line in
        read_repo_file(Path::new(".config/long-tests")).lines().filter(|line| !line.trim().starts_with('#'))
    {
        if !line.starts_with(' ')
            && let Some((_area, binary)) = line.split_once(' ')
        {
            let (package, name) = binary.split_once("::").expect("unit tests stay in the gate");
            let found = targets
                .iter()
                .find(|(of, target, _)| *of == format!("redoubt-{package}") && target["name"] == name);
            main.clone_from(&found.unwrap_or_else(|| panic!("there is no test binary {binary}")).2);
            continue;
        }
        for name in line.split_whitespace().map(|name| name.trim_start_matches('!')) {
            let (module, test) = name.rsplit_once("::").unwrap_or(("main", name));
            let text = read_repo_file(&main.with_file_name(module.replace("::", "/") + ".rs"));
            // The macro `pages!` defines a test for each of its arguments.
            let pages = text.lines().find_map(|line| line.strip_prefix("pages!(")?.strip_suffix(");"));
            let is_page = pages.is_some_and(|pages| pages.split(' ').any(|page| page == test));
            let is_function = text.contains(&format!("fn {test}()"));
            assert!(test.is_empty() || is_function || is_page, "there is no test {name}");
        }
    }
}

/// Checks that only a few source files open a table's heap. Opening it is error-prone: a table definition that was read
/// before the table was locked may refer to storage that has since been replaced.
#[test]
fn heaps_are_opened_in_one_place() {
    // These files are exempt. System catalogs never change their storage, and a reader's part of a query runs under its
    // leader's locks. A new writer recovers sequences by their storage, before any session can change one.
    const ALLOWED_FILES: [&str; 4] = [
        "engine/catalog/src/page_store.rs",
        "engine/columnar/src/distributed/codec.rs",
        "engine/session/src/sequence_prelogging.rs",
        "engine/statement/src/open.rs",
    ];
    let opens = |path: &PathBuf| {
        let code: String = read_repo_file(path).split_whitespace().collect();
        code.contains("engine.heap(") || code.contains("engine().heap(")
    };
    let sources = [tracked_files("engine/*/src/*.rs"), tracked_files("src/*.rs")].concat();
    assert_eq!(
        Vec::from_iter(sources.into_iter().filter(opens)),
        ALLOWED_FILES.map(PathBuf::from),
        "use open_relation"
    );
}

/// Checks that only a few files run plans. Plans must run through a `RunningStatement`, because only it registers their
/// tables and finishes their work.
#[test]
fn plans_run_only_through_running_statement() {
    const ALLOWED_FILES: [&str; 2] =
        ["engine/statement/src/plan_cache/executions.rs", "engine/statement/src/running.rs"];
    let runs =
        |path: &PathBuf| !path.starts_with("engine/exec") && read_repo_file(path).contains("Execution::new(");
    let sources = [tracked_files("engine/*/src/*.rs"), tracked_files("src/*.rs")].concat();
    assert_eq!(
        Vec::from_iter(sources.into_iter().filter(runs)),
        ALLOWED_FILES.map(PathBuf::from),
        "use RunningStatement"
    );
}

/// Checks that the planner never classifies an attribute number by its sign. In the planner, a negative one is not
/// necessarily a system column.
#[test]
fn the_planner_does_not_detect_system_columns_by_attno_sign() {
    let compares =
        |path: &PathBuf| ["attno < 0", "attno >= 0"].iter().any(|form| read_repo_file(path).contains(form));
    let found = Vec::from_iter(tracked_files("engine/plan/src/*.rs").into_iter().filter(compares));
    assert!(found.is_empty(), "match on AttributeKind: {found:?}");
}

/// Checks that the properties of functions and errors are each defined in one place. Duplicate implementations have
/// diverged in the past, and caused wrong results.
#[test]
fn function_and_error_properties_are_defined_in_one_place() {
    const FUNCTION_PROPERTIES_FILE: &str = "engine/catalog/src/function_properties.rs";
    const EXPRESSION_PROPERTIES_FILE: &str = "engine/analyze/src/properties.rs";
    let sources = Vec::from_iter(
        tracked_files("engine/*/src/*.rs").into_iter().map(|path| (read_repo_file(&path), path)),
    );
    let check = |forms: &[&str], homes: &[&str]| {
        for (text, path) in
            sources.iter().filter(|(_, path)| !homes.iter().any(|home| path == Path::new(home)))
        {
            if let Some(form) = forms.iter().find(|form| text.contains(**form)) {
                panic!("{} has `{form}`: ask {}", path.display(), homes[0]);
            }
        }
    };
    check(
        &["fn is_volatile(", "let is_volatile = |", "fn can_fail(", "fn cannot_fail("],
        &[EXPRESSION_PROPERTIES_FILE, FUNCTION_PROPERTIES_FILE],
    );
    check(
        &["volatility == '", "volatility != '", "provolatile == '", "provolatile != '"],
        &[FUNCTION_PROPERTIES_FILE],
    );
    check(
        &["contains(&&*site.name)", "S.contains(&&*call.name)", "call.name.contains("],
        &[FUNCTION_PROPERTIES_FILE],
    );
    check(
        &[
            "Oid = 16384",
            "Oid = 16_384",
            "FIRST_USER_OID",
            "const FIRST_NORMAL_OID",
            "< FIRST_NORMAL_OID",
            ">= FIRST_NORMAL_OID",
        ],
        &["engine/version/src/lib.rs"],
    );
    check(&["code().as_str()[", "code().as_str().starts_with("], &["engine/error/src/class.rs"]);
}
