//! Runs pg_dump, and parses the table of contents of its custom format.
//!
//! That format lists each object's statements and dependencies separately. In a plain dump, a function's body could be
//! mistaken for the start of another object.

use super::Options;
use super::connection::{SOURCE_ENV_VARS, TARGET_PASSWORD_ENV_VAR};
use crate::error::{Context, Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The oldest usable pg_dump. Earlier versions write dumps that assume everyone may create objects in `public`.
const OLDEST_PG_DUMP_VERSION: u32 = 15;
pub(super) const NEWEST_POSTGRES_VERSION: u32 = 18;
const SECTION_POST_DATA: i64 = 4;

/// An entry in a dump's table of contents.
pub(super) struct TocEntry {
    pub id: i64,
    /// The object's OID on the source; 0 for comments and privileges.
    pub oid: u32,
    pub tag: String,
    /// The object type, such as `TABLE` or `FK CONSTRAINT`.
    pub kind: String,
    pub is_post_data: bool,
    pub create_sql: String,
    pub drop_sql: String,
    pub schema: String,
    pub owner: String,
    pub dependencies: Vec<i64>,
}

/// Dumps the source's schema, without the tables in `omitted`. The entries are in an order in which they can be
/// created.
pub(super) fn read(options: &Options, source_version: u32, omitted: &[String]) -> Result<Vec<TocEntry>> {
    let (mut command, mut info) =
        (Command::new(find_program(options, source_version)?), options.source.clone());
    for name in SOURCE_ENV_VARS.iter().map(|(name, _)| *name).chain([TARGET_PASSWORD_ENV_VAR, "PGTZ"]) {
        command.env_remove(name);
    }
    command.envs(info.get("password").map(|password| ("PGPASSWORD", password)));
    info.set("password", "");
    command.args(["--format=custom", "--compress=0", "--schema-only", "--encoding=UTF8", "--no-password"]);
    command.args(["--no-subscriptions", "--no-blobs", "--dbname", &info.to_text()]);
    command.args(omitted.iter().map(|name| format!("--exclude-table={name}")));
    let output = command.output().context("pg_dump")?;
    if !output.status.success() {
        return Err(
            format!("pg_dump has failed: {}", String::from_utf8_lossy(&output.stderr).trim_end()).into()
        );
    }
    TocParser(&output.stdout)
        .parse_toc()
        .ok_or_else(|| "pg_dump has written an archive of an unknown format".into())
}

pub(super) fn find_program(options: &Options, source_version: u32) -> Result<PathBuf> {
    let oldest = source_version.max(OLDEST_PG_DUMP_VERSION);
    let installed = (oldest..=NEWEST_POSTGRES_VERSION)
        .map(|version| format!("/usr/lib/postgresql/{version}/bin/pg_dump").into());
    let candidates = match &options.pg_dump {
        Some(path) => vec![path.clone()],
        None => std::iter::once("pg_dump".into()).chain(installed).collect(),
    };
    let fits = |path: &PathBuf| version_of(path).is_some_and(|version| version >= oldest);
    candidates.into_iter().find(fits).ok_or_else(|| {
        Error::Rejected(format!(
            "found no pg_dump of version {oldest} or later; install one, or name it with --pg-dump"
        ))
    })
}

fn version_of(program: &Path) -> Option<u32> {
    let text = String::from_utf8(Command::new(program).arg("--version").output().ok()?.stdout).ok()?;
    text.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok())
}

/// Parses pg_dump archives of versions 1.14 to 1.16. Its methods return `None` on malformed input.
struct TocParser<'a>(&'a [u8]);

impl TocParser<'_> {
    fn parse_toc(&mut self) -> Option<Vec<TocEntry>> {
        self.0 = self.0.strip_prefix(b"PGDMP")?;
        // The version, the sizes of an integer and an offset, and the format.
        let &[1, minor @ 14..=16, _, 4, 8, 1] = self.read_bytes(6)? else { return None };
        let _compression = self.read_bytes(if minor >= 15 { 1 } else { 5 })?;
        let _seven_integers_of_time = self.read_bytes(7 * 5)?;
        let _database_and_versions = [self.read_string()?, self.read_string()?, self.read_string()?];
        let entries: Option<Vec<_>> = (0..self.read_integer()?).map(|_| self.parse_entry(minor)).collect();
        entries.filter(|_| self.0.is_empty())
    }

    fn parse_entry(&mut self, minor: u8) -> Option<TocEntry> {
        let (id, _has_data, _catalog, oid) = (
            self.read_integer()?,
            self.read_integer()?,
            self.read_string()?,
            self.read_string()?.parse().ok()?,
        );
        let (tag, kind, is_post_data) =
            (self.read_string()?, self.read_string()?, self.read_integer()? == SECTION_POST_DATA);
        let (create_sql, drop_sql, _copy) = (self.read_string()?, self.read_string()?, self.read_string()?);
        let (schema, _tablespace, _access_method) =
            (self.read_string()?, self.read_string()?, self.read_string()?);
        if minor >= 16 {
            let _relkind = self.read_integer()?;
        }
        let (owner, _with_oids, mut dependencies) = (self.read_string()?, self.read_string()?, Vec::new());
        while let Some(id) = Some(self.read_string()?).filter(|id| !id.is_empty()) {
            dependencies.push(id.parse().ok()?);
        }
        let _offset_of_data = self.read_bytes(9)?;
        Some(TocEntry { id, oid, tag, kind, is_post_data, create_sql, drop_sql, schema, owner, dependencies })
    }

    fn read_bytes(&mut self, count: usize) -> Option<&[u8]> {
        self.0.split_off(..count)
    }

    fn read_integer(&mut self) -> Option<i64> {
        let (sign, magnitude) = self.read_bytes(5)?.split_first()?;
        let magnitude = i64::from(u32::from_le_bytes(magnitude.try_into().ok()?));
        Some(if *sign == 0 { magnitude } else { -magnitude })
    }

    /// Reads a string. A null string has a negative length, and is read as empty.
    fn read_string(&mut self) -> Option<String> {
        let length = usize::try_from(self.read_integer()?).unwrap_or(0);
        String::from_utf8(self.read_bytes(length)?.to_vec()).ok()
    }
}
