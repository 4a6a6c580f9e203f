//! Runs the `sh` and `sql` examples of the manual. Each page has a script in `conformance/manual`, which prepares what its
//! examples assume and checks their results. A script fails if it neither runs nor skips one of its page's examples.

use crate::documents::run_in_empty_directory;
use redoubt_conformance::{project_path, scratch_dir, unused_port_range};
use std::fs;
use std::process::Command;

/// The examples of these pages have tests of their own.
const TESTED_ELSEWHERE: [&str; 2] = ["tutorial", "kubernetes"];
const PORTS_FOR_A_PAGE: u16 = 20;

macro_rules! pages {
    ($($page:ident)*) => {
        const PAGES_WITH_SCRIPTS: &[&str] = &[$(stringify!($page)),*];
        $(
            #[test]
            fn $page() {
                run_examples(&stringify!($page).replace('_', "-"));
            }
        )*
    };
}

pages!(analytics backup branches branch_access cluster extensions limits migrating monitoring operations past repair replication rewriting security settings upgrading);

#[test]
fn every_page_with_examples_has_a_script() {
    for entry in fs::read_dir(project_path("docs")).expect("listed") {
        let name = entry.expect("listed").file_name().to_string_lossy().into_owned();
        if let Some(page) = name.strip_suffix(".md")
            && !examples(&read(&format!("docs/{name}"))).is_empty()
        {
            let is_tested =
                PAGES_WITH_SCRIPTS.contains(&&*page.replace('-', "_")) || TESTED_ELSEWHERE.contains(&page);
            assert!(is_tested, "no script runs the examples of docs/{name}");
        }
    }
}

/// Checks each `make` command that the manual shows with a dry run, which builds nothing.
#[test]
fn the_targets_that_the_manual_shows_exist() {
    let is_valid = |arguments: &str| {
        let mut make = Command::new("sh");
        make.args(["-c", &format!("make --dry-run {arguments}")]).current_dir(project_path(""));
        make.env_remove("MAKEFLAGS").output().expect("sh runs").status.success()
    };
    let pages = ["README.md", "CONTRIBUTING.md", "docs/operations.md", "docs/performance.md"];
    let text = pages.map(read).concat();
    let commands = Vec::from_iter(text.split('`').filter_map(|code| code.strip_prefix("make ")));
    assert!(commands.contains(&"campaign NAME=crash-start"), "{commands:?}");
    for arguments in commands.into_iter().filter(|arguments| !arguments.contains('\n')) {
        assert!(is_valid(arguments), "make {arguments}");
    }
    assert!(is_valid("campaign groups opening tenants"));
    assert!(!is_valid("campaign NAME=unknown"));
}

fn run_examples(page: &str) {
    let directory = scratch_dir("examples");
    for (number, (language, text)) in examples(&read(&format!("docs/{page}.md"))).into_iter().enumerate() {
        fs::write(directory.join(format!("{number:03}.{language}")), text).expect("written");
    }
    let port = unused_port_range(PORTS_FOR_A_PAGE);
    let prelude = read("conformance/manual/prelude.sh");
    let steps = read(&format!("conformance/manual/{page}.sh"));
    run_in_empty_directory(&format!(
        "EXAMPLES='{}'\nexport PGPORT={port}\n{prelude}\n{steps}\nfinish",
        directory.display()
    ));
}

/// Returns the language and the text of each example on a page.
fn examples(page: &str) -> Vec<(&str, &str)> {
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    blocks.filter(|(language, _)| ["sh", "sql"].contains(language)).collect()
}

fn read(path: &str) -> String {
    fs::read_to_string(project_path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}
