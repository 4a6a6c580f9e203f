//! Extracts the operator's commands from the manual.

const MANUAL_PAGES: [&str; 5] = ["cluster.md", "backup.md", "operations.md", "repair.md", "upgrading.md"];

/// Returns the manual's command line for a command, with `values` substituted for its example values. The line must
/// begin with `name` and have exactly the options in `values`, apart from optional ones in brackets. The option `N`
/// stands for a number.
pub fn documented_command(name: &str, values: &[(&str, &str)]) -> String {
    let found = command_lines(&manual_text()).find_map(|line| fill_command_line(line, name, values));
    found.unwrap_or_else(|| panic!("the manual has no line for redoubt {name} with {values:?}"))
}

/// Returns the steps that the manual lists under `heading`, in order: each command's name, and the kind of object for
/// which it must be run.
pub fn documented_steps(heading: &str) -> Vec<(String, String)> {
    let text = manual_text();
    let (_, section) = text.split_once(&format!("# {heading}\n")).expect(heading);
    let (mut steps, mut subject) = (Vec::new(), "");
    for line in section.split("```").nth(1).expect("a block of commands").lines() {
        subject = line
            .split_once("# each ")
            .map_or(subject, |(_, rest)| rest.split([';', ',']).next().unwrap_or(rest));
        let name = line.split(' ').skip(1).take_while(|word| word.starts_with(char::is_lowercase));
        steps.extend((!subject.is_empty()).then(|| (Vec::from_iter(name).join(" "), subject.to_owned())));
    }
    steps
}

fn manual_text() -> String {
    let docs = redoubt_conformance::project_path("docs");
    MANUAL_PAGES.map(|page| std::fs::read_to_string(docs.join(page)).expect(page)).concat()
}

/// Returns the arguments of each `redoubt` command in a document's code blocks and inline code, without any trailing
/// remark.
fn command_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['`', '\n']).filter_map(|part| part.trim_start().strip_prefix("redoubt ")?.split("  ").next())
}

fn fill_command_line(line: &str, name: &str, values: &[(&str, &str)]) -> Option<String> {
    let required: String = line.strip_prefix(name)?.split(['[', ']']).step_by(2).collect();
    let value = |option: &str| values.iter().find(|(known, _)| *known == option).map(|(_, value)| *value);
    let (mut words, mut filled) = (required.split_whitespace(), vec![name.to_owned()]);
    while let Some(word) = words.next() {
        filled.push(match word.parse::<u16>() {
            Ok(_) => value("N")?.to_owned(),
            Err(_) => format!("{word} {}", words.next().and(value(word))?),
        });
    }
    (filled.len() == values.len() + 1).then(|| filled.join(" "))
}

/// The test of fault pairs is a long one, so this test tells the manual's editors sooner if they remove what it needs.
#[test]
fn the_manual_has_the_commands_for_fault_pairs() {
    let needed: [(&[&str], &[&str]); 6] = [
        (&["cluster init"], &["--metadata"]),
        (&["node"], &["-D", "--zone"]),
        (&["start"], &["-D", "--listen"]),
        (&["restore"], &["--from", "-D"]),
        (
            &["start", "cluster rebuild", "ctl status", "ctl failover", "ctl upgrade", "ctl node list"],
            &["-D"],
        ),
        (
            &["ctl backup drill", "ctl backup verify", "ctl snapshot create may", "ctl snapshot drop NAME"],
            &["-D"],
        ),
    ];
    for (names, options) in needed {
        let values = Vec::from_iter(options.iter().map(|option| (*option, "value")));
        names.iter().for_each(|name| assert!(documented_command(name, &values).starts_with(name)));
    }
    let steps = documented_steps("A machine is gone for good");
    assert_eq!(
        Vec::from_iter(steps.iter().map(|(name, subject)| format!("{name}: {subject}"))),
        ["ctl node add: new node", "ctl node drain: lost node", "ctl node remove: lost node"]
    );
}
