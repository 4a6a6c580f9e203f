//! Tests `redoubt ctl inspect`, which prints a storage node's on-disk data in readable form.

use redoubt_conformance::{ExitReport, Server, redoubt_binary, scratch_dir};
use std::path::Path;
use std::process::Command;

fn inspect(dir: &Path, arguments: &[&str]) -> Result<String, ExitReport> {
    let output =
        Command::new(redoubt_binary()).args(["ctl", "inspect", "-D"]).arg(dir).args(arguments).output();
    let output = output.expect("the binary starts");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("words");
    match output.status.success() {
        true => Ok(text(output.stdout)),
        false => Err(ExitReport { code: output.status.code(), stderr: text(output.stderr) }),
    }
}

/// Finds the last record in a log dump whose description contains `mark`, and returns its LSN and page number.
fn find_record(log: &str, mark: &str) -> (String, String) {
    let lines: Vec<&str> = log.lines().map(str::trim_start).collect();
    let at = lines.iter().rposition(|line| line.contains(mark)).expect("the row is in the log");
    let record = lines[..at].iter().rev().find_map(|line| line.strip_prefix("record ")).expect("its record");
    let words: Vec<&str> = record.split(' ').collect();
    (words[0].to_owned(), words[2].to_owned())
}

#[test]
fn inspect_shows_an_inserted_row_in_the_log_and_on_its_page() {
    let dir = scratch_dir("inspect").join("data");
    let server = Server::start(&dir);
    server.psql("CREATE TABLE seen (c text)");
    server.psql("INSERT INTO seen VALUES ('Yes!')");
    let refused = inspect(&dir, &["--node", "0", "--page", "1"]).expect_err("the server runs");
    assert!(refused.stderr.contains("stop it first") && refused.stderr.lines().count() == 1, "{refused:?}");
    // Stop the server instead of killing it, because a node may lack records that four of the six have acknowledged.
    assert_eq!(server.stop(), Some(0));

    let log = inspect(&dir, &["--node", "3", "--log", "1..1000000000"]).expect("described");
    // The table's first row is the most recent insert into slot 0 of any page.
    let (lsn, page) = find_record(&log, "insert item slot 0");
    assert!(log.contains(" CPL "), "ends of mini-transactions are marked");
    for node in ["0", "3", "5"] {
        // Without `--lsn`, the page is shown as of the durable LSN known to the node, which may be earlier.
        let text = inspect(&dir, &["--node", node, "--page", &page, "--lsn", &lsn]).expect("described");
        assert!(text.starts_with("segment "), "{text}");
        assert!(text.contains(&format!("\npage {page} lsn ")) && text.contains("\n  slot 0 "), "{text}");
    }
    let before = (lsn.parse::<u64>().expect("a number") - 1).to_string();
    let text = inspect(&dir, &["--node", "3", "--page", &page, "--lsn", &before]).expect("described");
    assert!(
        !text.contains(&format!("record {lsn} ")),
        "as of a record number, later ones do not count: {text}"
    );

    for (arguments, expect) in [
        (vec!["--node", "9", "--page", "1"], "there is no node 9 here"),
        (vec!["--node", "0", "--page", "99999999999"], "of which the node holds no segment"),
        (vec!["--node", "0"], "required arguments"),
        (vec!["--node", "0", "--log", "9..1"], "must be before its end"),
    ] {
        let refused = inspect(&dir, &arguments).expect_err("refused");
        assert!(refused.stderr.contains(expect), "{arguments:?}: {}", refused.stderr);
    }
    let server = Server::start(&dir);
    assert_eq!(server.psql("SELECT c FROM seen"), "Yes!", "looking changed nothing");
}

/// Returns the name, inode, time of the last change and checksum of every file below a directory, except lock files.
fn describe_files(dir: &Path) -> String {
    let script = r#"find "$0" -type f ! -iname '*lock*' -printf '%i %C@ ' -exec cksum {} ';' | sort"#;
    let output = Command::new("sh").args(["-c", script]).arg(dir).output().expect("sh runs");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn inspect_and_salvage_change_no_file() {
    let home = scratch_dir("inspect-read-only");
    let dir = home.join("data");
    let server = Server::start_with(&dir, redoubt_conformance::unused_port(), &["-credoubt.shards=1"]);
    server.psql("CREATE TABLE seen AS SELECT 'Yes!' AS c");
    assert_eq!(server.stop(), Some(0));
    // A start would remove the temporary file, mend the identity's first copy, and create a page file and the reserve.
    let damage = r#"cd "$0" && echo left >log/.tmp-chunk-00009 && rm pages/node-1-* .reserve &&
        printf damage | dd of=shard conv=notrunc status=none"#;
    let volume = dir.join("volume");
    assert!(Command::new("sh").args(["-c", damage]).arg(&volume).status().expect("sh runs").success());
    let before = describe_files(&volume);
    assert!(before.contains("log/chunk-00000"), "{before}");
    inspect(&dir, &["--node", "0", "--page", "1"]).expect("described");
    let mut salvage = Command::new(redoubt_binary());
    salvage.args(["salvage", "--copies=1", "--from"]).arg(&dir).arg("-D").arg(home.join("new"));
    let output = salvage.output().expect("the binary starts");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(describe_files(&volume), before);
    assert_eq!(Server::start(&home.join("new")).psql("TABLE seen"), "Yes!");
}
