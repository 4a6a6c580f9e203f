//! The source's schema objects: the statements that create each one, and the stage of the import at which they run.

use super::connection::{Connection, parse_number, sqlstate_of};
use super::dump::{self, TocEntry};
use super::journal::{self, ImportJournal, ImportPhase, JournalRowKind};
use super::settings::{ServerAcceptedSettings, Settings};
use super::tables::{ReplicatedChanges, Table};
use super::{Options, check, database, error_with_list, roles, unused_extensions};
use crate::error::{Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use redoubt_commands::remote::quote_remote_name;
use redoubt_error::code;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

/// The kinds of object that have an owner of their own, and that are named in the same way in DROP and in ALTER.
const OBJECT_KINDS_WITH_OWNER: &str = "AGGREGATE,COLLATION,CONVERSION,DOMAIN,EVENT TRIGGER,FOREIGN DATA WRAPPER,FOREIGN TABLE,FUNCTION,\
    MATERIALIZED VIEW,OPERATOR,OPERATOR CLASS,OPERATOR FAMILY,PROCEDURAL LANGUAGE,PROCEDURE,PUBLICATION,SEQUENCE,SERVER,\
    STATISTICS,TABLE,TEXT SEARCH CONFIGURATION,TEXT SEARCH DICTIONARY,TYPE,VIEW";

/// The stage of the import at which an object is created. An object's stage is never earlier than the stages of the
/// objects that it depends on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportStage {
    Definition,
    /// The stage that attaches partitions. It is the last before the data is copied.
    AttachPartitions,
    Index,
    Constraint,
    Privilege,
    /// The stage for objects that must wait until the cutover. These are triggers, rules and publications, which would
    /// act on replicated changes, and NOT VALID checks, which existing rows may violate.
    Cutover,
    /// The stage for default privileges. It comes late because they would apply to objects created after them.
    DefaultPrivilege,
    /// The stage for event triggers. It comes last because they would fire for the import's own statements.
    EventTrigger,
}

/// A schema object, or its comment or privileges.
pub(super) struct SchemaEntry {
    pub id: i64,
    /// The object's OID on the source.
    pub oid: u32,
    pub kind: String,
    /// The name used in messages and options: kind, schema and name, as `pg_restore --list` shows them.
    pub name: String,
    pub stage: ImportStage,
    pub sql: String,
    /// Statements to run instead of `sql`. They depend on the target database, so they are left out of the digest that
    /// detects changes to the object's definition on the source.
    pub override_sql: Option<String>,
    pub dependencies: Vec<i64>,
}

/// The source database's schema, as read when the import command starts.
pub(super) struct Schema {
    /// The objects, each listed after those that it depends on.
    pub entries: Vec<SchemaEntry>,
    /// The names of the excluded objects.
    pub excluded_object_names: BTreeSet<String>,
    /// The extensions that were left out of the import automatically, because the target lacks them and nothing uses
    /// them. They are also in `excluded_object_names`.
    pub unused_extensions: BTreeSet<String>,
    /// Whether comparisons ignore the padding of `char(n)`, because one server counts its length in bytes and so pads
    /// it differently.
    pub ignores_char_padding: bool,
    /// The statement that sets the search path for reading tables. See [`Settings::search_path_sql`].
    pub search_path_sql: String,
}

/// Returns the objects excluded by this run and by earlier ones.
pub(super) fn excluded_objects(options: &Options, journal: &ImportJournal) -> BTreeSet<String> {
    options.exclude.iter().chain(journal.names(JournalRowKind::Excluded)).cloned().collect()
}

impl Schema {
    pub(super) fn read(
        options: &Options,
        source: &mut Connection,
        target: &mut Connection,
        journal: &ImportJournal,
    ) -> Result<Schema> {
        Schema::read_with_pg_dump_version(source.major_version(), options, source, target, journal)
    }

    /// Reads the schema with a pg_dump of `version` or later.
    pub(super) fn read_with_pg_dump_version(
        version: u32,
        options: &Options,
        source: &mut Connection,
        target: &mut Connection,
        journal: &ImportJournal,
    ) -> Result<Schema> {
        let (unreadable, omitted): (Vec<_>, Vec<_>) =
            source.query_rows::<2>(check::UNREADABLE_RELATIONS_SQL)?.into_iter().map(<(_, _)>::from).unzip();
        let mut dumped = dump::read(options, version, &omitted)?;
        super::rds::strip_service_roles(&mut dumped, source, target)?;
        let old_name =
            dumped.iter().find(|entry| entry.kind == "DATABASE").and_then(object_in_drop_statement);
        let renaming = [
            format!("{} ", old_name.ok_or("the dump names no database")?),
            database_reference_sql(database::target_database_name(options)),
        ];
        let mut all =
            roles::read_role_entries(database::target_database_name(options), source, target, journal)?;
        all.extend(dumped.iter().filter_map(|entry| SchemaEntry::from_toc_entry(entry, &renaming)));
        super::reference_systems::add_reference_system_entries(source, &mut all)?;
        let known = || {
            all.iter()
                .map(|entry| &entry.name)
                .chain(&unreadable)
                .chain(journal.names(JournalRowKind::Created))
        };
        let is_unknown = |name: &&String| {
            known().all(|known| known != *name)
                && !journal.contains(JournalRowKind::Excluded, name)
                && !journal.contains(JournalRowKind::Assumed, name)
        };
        if let Some(name) = options.exclude.iter().chain(&options.assumed_objects).find(is_unknown) {
            return Err(
                format!("there is no object \"{name}\"; a name looks like \"TABLE public orders\"").into()
            );
        }
        let mut wanted_out = excluded_objects(options, journal);
        let is_substituted = |name: &String| {
            options.assumed_objects.contains(name) || journal.contains(JournalRowKind::Created, name)
        };
        let unused_extensions =
            unused_extensions::find_unused(source, target, &all, &wanted_out, is_substituted)?;
        wanted_out.extend(unused_extensions.iter().cloned());
        let counts_bytes = "current_setting('server_encoding') = 'SQL_ASCII'";
        let ignores_padding = source.is_true(counts_bytes)? || target.is_true(counts_bytes)?;
        let search_path_sql =
            Settings::read(options.source_and_target_labels()[0], &options.source)?.search_path_sql();
        let mut schema = Schema {
            entries: Vec::new(),
            excluded_object_names: wanted_out.clone(),
            unused_extensions,
            ignores_char_padding: ignores_padding,
            search_path_sql,
        };
        let (mut stages, mut left_out, mut own) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        for mut entry in all {
            let is_own = |kind: &str| entry.name.strip_prefix(kind).is_some_and(journal::is_generated_name);
            let is_journal = options.is_reverse_replication && entry.name == "SCHEMA redoubt_import";
            if is_journal || is_own("PUBLICATION ") || is_own("SCHEMA ") || entry.depends_on(&own) {
                own.insert(entry.id);
            } else if wanted_out.contains(&entry.name) || entry.depends_on(&left_out) {
                left_out.insert(entry.id);
                schema.excluded_object_names.insert(entry.name);
            } else {
                let latest = entry
                    .dependencies
                    .iter()
                    .filter_map(|id| stages.get(id).copied())
                    .fold(entry.stage, ImportStage::max);
                // Indexes are built in parallel, so any other object that depends on an index waits for all of them. A
                // partition's key needs its parent's only when the two are attached.
                let waits = latest == ImportStage::Index && entry.stage != ImportStage::Index;
                entry.stage = if waits { ImportStage::Constraint } else { latest };
                stages.insert(entry.id, entry.stage);
                schema.entries.push(entry);
            }
        }
        Ok(schema)
    }

    /// Returns the statements that record `--exclude` and `--assume` in the journal.
    pub(super) fn journal_options_sql(&self, options: &Options) -> String {
        let excluded =
            options.exclude.iter().map(|name| journal::insert_sql(JournalRowKind::Excluded, name, ""));
        let outdated = options.assumed_objects.iter().map(|name| {
            journal::delete_sql(JournalRowKind::Created, name)
                + &journal::insert_sql(JournalRowKind::Assumed, name, "")
        });
        let assumed = self.entries.iter().filter(|entry| options.assumed_objects.contains(&entry.name));
        excluded.chain(outdated).chain(assumed.map(SchemaEntry::journal_insert_sql)).collect()
    }

    /// Returns the text that follows "left out" in the message about an excluded object.
    pub(super) fn exclusion_reason(&self, excluded: &str) -> &'static str {
        if self.unused_extensions.contains(excluded) {
            ", since the target lacks it and nothing in the database uses it"
        } else {
            ""
        }
    }

    /// Returns the OIDs of all objects of one kind, as a SQL array.
    pub(super) fn oid_array_sql(&self, kind: &str) -> String {
        let oids: Vec<_> = self
            .entries
            .iter()
            .filter(|entry| entry.kind == kind)
            .map(|entry| entry.oid.to_string())
            .collect();
        format!("'{{{}}}'::oid[]", oids.join(","))
    }

    /// Returns the schema objects that belong to the import stages in `stages` and have not been created on the target
    /// yet, in creation order.
    pub(super) fn pending_entries(
        &self,
        journal: &ImportJournal,
        stages: impl RangeBounds<ImportStage>,
    ) -> Vec<&SchemaEntry> {
        let is_due = |entry: &&SchemaEntry| {
            stages.contains(&entry.stage)
                && !entry.is_created(journal)
                && !entry.should_skip_global_entry(journal)
        };
        let mut entries: Vec<_> = self.entries.iter().filter(is_due).collect();
        entries.sort_by_key(|entry| entry.stage);
        entries
    }

    /// Returns the indexes that have not been created yet, by the OID of their table.
    pub(super) fn pending_indexes(&self, journal: &ImportJournal) -> BTreeMap<u32, Vec<&SchemaEntry>> {
        let tables = self.entries.iter().filter(|entry| entry.kind == "TABLE");
        let tables: BTreeMap<i64, u32> = tables.map(|table| (table.id, table.oid)).collect();
        let mut indexes = BTreeMap::<u32, Vec<&SchemaEntry>>::new();
        for index in self.pending_entries(journal, ImportStage::Index..=ImportStage::Index) {
            let table = index.dependencies.iter().find_map(|id| tables.get(id).copied());
            indexes.entry(table.unwrap_or(0)).or_default().push(index);
        }
        indexes
    }

    /// Returns the constraints and privileges that can be created once the target has caught up. A foreign key is
    /// deferred until the cutover if the table on either side may be out of date.
    pub(super) fn constraints_before_cutover(
        &self,
        source: &mut Connection,
        journal: &ImportJournal,
        tables: &[Table],
    ) -> Result<Vec<&SchemaEntry>> {
        let stale = tables.iter().filter(|table| table.replicated_changes != ReplicatedChanges::All);
        let stale: Vec<_> = stale.map(|table| table.oid.to_string()).collect();
        let late = source.query_column(&format!(
            "WITH stale AS (SELECT unnest('{{{}}}'::oid[]) AS oid)
             SELECT c.oid FROM pg_constraint c, unnest(ARRAY[conrelid, confrelid]) side
             WHERE contype = 'f' AND side IN (TABLE stale UNION SELECT pg_partition_ancestors(oid)::oid FROM stale)",
            stale.join(",")
        ))?;
        let late: BTreeSet<u32> = late.iter().map(|oid| parse_number(oid)).collect::<Result<_>>()?;
        let (mut entries, mut postponed) = (
            self.pending_entries(journal, ImportStage::Constraint..=ImportStage::Privilege),
            BTreeSet::new(),
        );
        entries.retain(|entry| {
            let waits =
                entry.kind == "FK CONSTRAINT" && late.contains(&entry.oid) || entry.depends_on(&postponed);
            postponed.extend(waits.then_some(entry.id));
            !waits
        });
        Ok(entries)
    }

    /// Fails if an object that was already created on the target has since been changed or dropped on the source.
    pub(super) fn check_unchanged(&self, journal: &ImportJournal) -> Result<()> {
        let present: BTreeSet<_> = self.entries.iter().map(|entry| (&entry.name, entry.digest())).collect();
        let has_changed = |name: &&String| {
            let mut digests = journal.digests(JournalRowKind::Created, name).iter();
            !self.excluded_object_names.contains(*name)
                && digests.any(|digest| !present.contains(&(*name, digest.clone())))
        };
        let (mut global, changed): (BTreeSet<_>, _) = journal
            .names(JournalRowKind::Created)
            .filter(has_changed)
            .partition(|name| is_role_or_database_entry(name));
        let passed_over = self
            .entries
            .iter()
            .filter(|entry| entry.should_skip_global_entry(journal) && !entry.is_created(journal));
        global.extend(passed_over.map(|entry| &entry.name));
        // The cutover copies the changes of roles.
        global
            .iter()
            .filter(|name| !name.starts_with("ROLE "))
            .for_each(|name| tracing::warn!("{name} has changed on the source; the change is not copied"));
        if changed.is_empty() {
            return Ok(());
        }
        let reason = "these objects were changed or dropped on the source; do the same on the target, and name each with --assume";
        Err(error_with_list(reason, changed))
    }

    /// Returns the statements for each object name, excluding roles and the database's own properties.
    pub(super) fn statements_by_name(&self) -> BTreeMap<String, String> {
        let mut texts = BTreeMap::<String, BTreeSet<&str>>::new();
        for entry in self.entries.iter().filter(|entry| !is_role_or_database_entry(&entry.name)) {
            texts.entry(entry.name.clone()).or_default().insert(&entry.sql);
        }
        texts.into_iter().map(|(name, all)| (name, Vec::from_iter(all).join("\n"))).collect()
    }

    /// Returns each object's OID and statements, excluding roles and the database's own properties. The OID
    /// distinguishes a table from one that was dropped and re-created with the same definition.
    pub(super) fn definitions_with_oids(&self) -> BTreeSet<(u32, &String)> {
        self.entries
            .iter()
            .filter(|entry| !is_role_or_database_entry(&entry.name))
            .map(|entry| (entry.oid, &entry.sql))
            .collect()
    }
}

impl SchemaEntry {
    fn from_toc_entry(dumped: &TocEntry, [old_database, new_database]: &[String; 2]) -> Option<SchemaEntry> {
        let kind = dumped.kind.as_str();
        let stage = match kind {
            "ENCODING" | "STDSTRINGS" | "SEARCHPATH" => return None,
            "TABLE ATTACH" => ImportStage::AttachPartitions,
            "CHECK CONSTRAINT" | "CONSTRAINT" if dumped.create_sql.trim_end().ends_with(" NOT VALID;") => {
                ImportStage::Cutover
            }
            "INDEX" | "CONSTRAINT" => ImportStage::Index,
            "ACL" | "DATABASE PROPERTIES" => ImportStage::Privilege,
            "TRIGGER" | "RULE" | "PUBLICATION" => ImportStage::Cutover,
            "DEFAULT ACL" => ImportStage::DefaultPrivilege,
            "EVENT TRIGGER" => ImportStage::EventTrigger,
            _ if dumped.is_post_data => ImportStage::Constraint,
            _ => ImportStage::Definition,
        };
        let words: Vec<&str> =
            [kind, &dumped.schema, &dumped.tag].into_iter().filter(|word| !word.is_empty()).collect();
        let (name, create) = (words.join(" "), dumped.create_sql.clone());
        let (mut sql, owned) = match kind {
            "DATABASE" => (String::new(), Some(new_database.clone())),
            "SCHEMA" => (create, Some(format!("SCHEMA {}", quote_remote_name(&dumped.tag)))),
            _ if dumped.schema.is_empty() && is_role_or_database_entry(&name) => {
                (create.replace(old_database, new_database), None)
            }
            _ => (
                create,
                object_in_drop_statement(dumped)
                    .filter(|_| OBJECT_KINDS_WITH_OWNER.split(',').any(|owned| owned == kind)),
            ),
        };
        if let Some(object) = owned.filter(|_| !dumped.owner.is_empty()) {
            sql += &format!("\nALTER {object} OWNER TO {};", quote_remote_name(&dumped.owner));
        }
        let dependencies = dumped.dependencies.clone();
        Some(SchemaEntry {
            id: dumped.id,
            oid: dumped.oid,
            kind: kind.into(),
            name,
            stage,
            sql,
            override_sql: None,
            dependencies,
        })
    }

    pub(super) fn depends_on(&self, ids: &BTreeSet<i64>) -> bool {
        self.dependencies.iter().any(|id| ids.contains(id))
    }

    pub(super) fn statements(&self) -> &str {
        self.override_sql.as_ref().unwrap_or(&self.sql)
    }

    /// Runs the entry's statements and records it in the journal, in the caller's transaction.
    pub(super) fn create(&self, target: &mut Connection, environment: &ServerAcceptedSettings) -> Result<()> {
        self.run_statements(target, environment).and_then(|()| target.run(&self.journal_insert_sql()))
    }

    pub(super) fn run_statements(
        &self,
        target: &mut Connection,
        environment: &ServerAcceptedSettings,
    ) -> Result<()> {
        self.run_sql(self.statements(), target, environment).map_err(|error| self.creation_error(error))
    }

    /// Runs the SQL of one entry of the schema dump, with an empty search path if possible. A dump assumes that path,
    /// and under another a name may resolve to a different overload. Only statements that read rows, or that fail
    /// otherwise, run with the database's own settings and search path.
    pub(super) fn run_sql(
        &self,
        sql: &str,
        target: &mut Connection,
        environment: &ServerAcceptedSettings,
    ) -> Result<()> {
        let reads_rows = matches!(
            &*self.kind,
            "INDEX" | "CONSTRAINT" | "CHECK CONSTRAINT" | "FK CONSTRAINT" | "TABLE ATTACH"
        );
        if !reads_rows && target.try_run(sql)?.is_none() {
            return Ok(());
        }
        environment.with_loading_settings(target, |target| target.run(sql))
    }

    pub(super) fn creation_error(&self, error: Error) -> Error {
        match sqlstate_of(&error) {
            Some(code::CONNECTION_FAILURE | code::ADMIN_SHUTDOWN) => error,
            _ => Error::Rejected(format!(
                "{}: {error}; name it with --exclude, or create it and name it with --assume",
                self.name
            )),
        }
    }

    fn digest(&self) -> String {
        BASE64_STANDARD.encode(Sha256::digest(&self.sql))
    }

    pub(super) fn journal_insert_sql(&self) -> String {
        journal::insert_sql(JournalRowKind::Created, &self.name, &self.digest())
    }

    pub(super) fn is_created(&self, journal: &ImportJournal) -> bool {
        journal.digests(JournalRowKind::Created, &self.name).contains(&self.digest())
    }

    /// Returns whether it is too late to simply create this role or database property on the target. Near the cutover,
    /// users stop writes to the source with REVOKE CONNECT or a read-only default, and those changes must not be
    /// copied. [`super::role_changes`] decides about roles.
    fn should_skip_global_entry(&self, journal: &ImportJournal) -> bool {
        let is_late = || {
            self.stage == ImportStage::Privilege
                && matches!(journal.phase(), ImportPhase::Following | ImportPhase::Verified)
        };
        is_role_or_database_entry(&self.name)
            && (journal.contains(JournalRowKind::Created, &self.name) || is_late())
    }
}

/// Returns the text, `DATABASE name`, by which the schema entries' SQL statements refer to the target database.
pub(super) fn database_reference_sql(name: &str) -> String {
    format!("DATABASE {} ", quote_remote_name(name))
}

/// Returns whether an entry concerns a role or the database itself.
fn is_role_or_database_entry(name: &str) -> bool {
    ["ROLE ", "DATABASE ", "ACL DATABASE ", "COMMENT DATABASE "].iter().any(|start| name.starts_with(start))
}

/// Returns the object named in an entry's DROP statement, such as `FUNCTION public.f(integer)`.
fn object_in_drop_statement(entry: &TocEntry) -> Option<String> {
    let object = entry.drop_sql.strip_prefix("DROP ")?.trim_end().strip_suffix(';')?;
    Some(object.strip_suffix(" CASCADE").unwrap_or(object).to_owned())
}
