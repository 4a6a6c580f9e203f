//! Chooses a new cluster's `pg_hba.conf`, and reviews an existing one for the status and for an upgrade.

use crate::datadir::options::ServerOptions;
use crate::datadir::{directory, settings};
use redoubt_session::LineLocation;
use redoubt_session::settings::Parameter;
use redoubt_wire::{DEFAULT_HBA_FILE, HbaRules, IdentMaps, TCP_PASSWORD_HBA_FILE};
use std::path::Path;
use std::{fs, io};

const HBA_FILE: &str = "pg_hba.conf";

/// Returns the text of a new cluster's `pg_hba.conf`.
pub(crate) fn initial_rules(tcp_needs_password: bool) -> &'static str {
    if tcp_needs_password { TCP_PASSWORD_HBA_FILE } else { DEFAULT_HBA_FILE }
}

/// Applies `--init-tcp-password` to a directory that is being initialised.
pub(crate) fn apply_initial_option(start: &ServerOptions) -> io::Result<()> {
    match start.requires_tcp_password_at_init {
        true => directory::write_durably(&start.directory.join(HBA_FILE), TCP_PASSWORD_HBA_FILE),
        false => Ok(()),
    }
}

/// Returns the rules by which every user of the machine can log in without a password. A file that does not load has
/// none.
pub(crate) fn rules_that_trust_local_users(dir: &Path) -> Vec<LineLocation> {
    let rules = HbaRules::parse(&read_or_empty(&dir.join(HBA_FILE)), dir);
    rules.map(|rules| rules.rules_that_trust_local_users()).unwrap_or_default()
}

/// Describes each line that releases up to 0.6.0 read differently from PostgreSQL.
pub(crate) fn lines_with_changed_meaning(dir: &Path) -> Vec<String> {
    let definition = Parameter::IdentFile.definition();
    let assignments = settings::assignments_in_files(dir);
    let assigned = assignments.iter().rfind(|line| line.name.eq_ignore_ascii_case(definition.name));
    let ident_file = assigned.map_or(definition.default, |line| &line.value);
    let ident_path = dir.join(ident_file);
    let rules = HbaRules::lines_with_changed_meaning(&read_or_empty(&dir.join(HBA_FILE)), dir);
    let maps =
        IdentMaps::lines_with_changed_meaning(&read_or_empty(&ident_path), &ident_path.with_file_name(""));
    let files = [(HBA_FILE, rules), (ident_file, maps)];
    let describe =
        |(file, lines): (&str, Vec<(LineLocation, String)>)| {
            Vec::from_iter(lines.iter().map(|(place, now)| {
                format!("{file}, {place} has another meaning since release 0.7.0: {now}")
            }))
        };
    files.into_iter().flat_map(describe).collect()
}

fn read_or_empty(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
