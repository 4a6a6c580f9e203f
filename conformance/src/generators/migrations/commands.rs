//! Templates of DDL and maintenance commands. `case.rs` explains the syntax; ` THEN ` separates the steps of a
//! multi-step migration.

use super::script::SessionRole;
use super::statements::TableAccessKind;

/// A group of commands of the same kind.
pub(super) struct CommandGroup {
    /// How often this group is chosen, relative to the others.
    pub weight: usize,
    pub role: SessionRole,
    /// Whether the commands' table must be partitioned (true) or must not be (false). `None` allows both.
    pub requires_partitioned: Option<bool>,
    /// The kind of application statement that is least likely to be blocked by the locks of this group of DDL commands.
    /// Half of the test cases for the group use that kind of statement.
    pub least_blocked_access: TableAccessKind,
    pub commands: &'static [&'static str],
}

pub(super) const COMMAND_GROUPS: &[CommandGroup] = &[
    CommandGroup {
        weight: 7,
        role: SessionRole::Maintenance,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::Update,
        commands: CONCURRENT_COMMANDS,
    },
    CommandGroup {
        weight: 2,
        role: SessionRole::Maintenance,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::Cascade,
        commands: COMPACTION_COMMANDS,
    },
    CommandGroup {
        weight: 2,
        role: SessionRole::Maintenance,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::Function,
        commands: MAINTENANCE_COMMANDS,
    },
    CommandGroup {
        weight: 2,
        role: SessionRole::Migration,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::Cascade,
        commands: REWRITE_COMMANDS,
    },
    CommandGroup {
        weight: 3,
        role: SessionRole::Migration,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::Function,
        commands: COLUMN_COMMANDS,
    },
    CommandGroup {
        weight: 3,
        role: SessionRole::Migration,
        requires_partitioned: Some(false),
        least_blocked_access: TableAccessKind::OtherChange,
        commands: CONSTRAINT_COMMANDS,
    },
    CommandGroup {
        weight: 2,
        role: SessionRole::Migration,
        requires_partitioned: Some(true),
        least_blocked_access: TableAccessKind::Cascade,
        commands: PARTITION_COMMANDS,
    },
    CommandGroup {
        weight: 1,
        role: SessionRole::Migration,
        requires_partitioned: Some(false),
        least_blocked_access: TableAccessKind::Function,
        commands: TABLE_COMMANDS,
    },
    CommandGroup {
        weight: 3,
        role: SessionRole::Migration,
        requires_partitioned: None,
        least_blocked_access: TableAccessKind::OtherChange,
        commands: OTHER_OBJECT_COMMANDS,
    },
];

const CONCURRENT_COMMANDS: &[&str] = &[
    "CREATE INDEX CONCURRENTLY ON <leaf> <index>",
    "CREATE INDEX CONCURRENTLY ON <leaf> <index> THEN {VACUUM|ANALYZE|REINDEX TABLE CONCURRENTLY} <target>",
    "REINDEX TABLE CONCURRENTLY <target>",
    "REINDEX INDEX CONCURRENTLY {<target>_pkey|old_index}",
    "{CREATE INDEX CONCURRENTLY ON <leaf> <index> THEN |}DROP INDEX CONCURRENTLY old_index",
];

const COMPACTION_COMMANDS: &[&str] = &["VACUUM FULL {<target>|<leaf>}", "CLUSTER <leaf> USING <leaf>_pkey"];

/// Routine maintenance commands. VACUUM FREEZE is omitted: in PostgreSQL it waits for the page that a paused scan has
/// pinned, without reporting a blocker.
const MAINTENANCE_COMMANDS: &[&str] = &[
    "{VACUUM|VACUUM ANALYZE|VACUUM (INDEX_CLEANUP off)|ANALYZE} <target>",
    "CREATE INDEX ON <target> <index>",
    "REINDEX {TABLE <leaf>|INDEX <leaf>_pkey|INDEX old_index}",
    "{DROP INDEX old_index|ALTER INDEX old_index RENAME TO renamed_index|VACUUM FULL summary|VACUUM FULL audit}",
    "ALTER TABLE <leaf> {SET (fillfactor = 50)|ALTER note SET STORAGE EXTERNAL|ALTER code SET STATISTICS 5|REPLICA IDENTITY FULL}",
];

const REWRITE_COMMANDS: &[&str] = &[
    "ALTER TABLE <target> ALTER {spare|shelf|parent} TYPE int8 -- or: DO 'BEGIN LOCK <target>; END'",
    "ALTER TABLE <target> ALTER shelf TYPE numeric USING shelf + 0 -- or: DO 'BEGIN LOCK <target>; END'",
    "ALTER TABLE <target> ADD added int {DEFAULT 5 + 0 * random()|GENERATED ALWAYS AS (5) STORED}
     -- or: ALTER TABLE <target> ADD added int DEFAULT 5",
    "TRUNCATE entry -- or: LOCK entry; DELETE FROM entry",
    "ALTER TABLE audit SET UNLOGGED -- or: DO 'BEGIN LOCK audit; END'",
];

const COLUMN_COMMANDS: &[&str] = &[
    "ALTER TABLE <target> ADD added {int|text DEFAULT 'a'|int NOT NULL DEFAULT 5|state DEFAULT 'open'|int REFERENCES customer}",
    "ALTER TABLE <target> ADD added int THEN UPDATE <target> SET added = id THEN ALTER TABLE <target> ALTER added SET NOT NULL",
    "ALTER TABLE <target> DROP {spare|spare|shelf|<column> CASCADE}",
    "ALTER TABLE <target> DROP spare, ADD spare text DEFAULT 'again'",
    "ALTER TABLE <target> RENAME {spare|<column>} TO renamed",
    "ALTER TABLE <target> ALTER note TYPE {text|varchar(80)}",
    "ALTER TABLE <target> ALTER {shelf SET DEFAULT 9|state DROP DEFAULT|amount SET NOT NULL|<column> SET NOT NULL}",
];

const CONSTRAINT_COMMANDS: &[&str] = &[
    "ALTER TABLE <target> ADD {UNIQUE (code)|UNIQUE (code) DEFERRABLE|EXCLUDE USING gist (span WITH &&)|token text UNIQUE}",
    "CREATE UNIQUE INDEX CONCURRENTLY new_key ON <target> (code){| THEN ALTER TABLE <target> ADD UNIQUE USING INDEX new_key}",
    "ALTER TABLE <target> ADD CONSTRAINT new_check CHECK ({id < 20|amount % 10 = 0|shelf = 0})
     {|NOT VALID THEN ALTER TABLE <target> VALIDATE CONSTRAINT new_check}",
    "ALTER TABLE <target> {VALIDATE|DROP} CONSTRAINT old_check",
    "ALTER TABLE remark ADD CONSTRAINT new_key FOREIGN KEY (parent) REFERENCES <target> {|ON DELETE CASCADE ON UPDATE CASCADE}
     {|NOT VALID THEN ALTER TABLE remark VALIDATE CONSTRAINT new_key}",
    "ALTER TABLE entry DROP CONSTRAINT entry_parent_fkey
     {|, ADD FOREIGN KEY (parent) REFERENCES invoice ON DELETE SET NULL|THEN ALTER TABLE entry ADD FOREIGN KEY (parent) REFERENCES invoice}",
    "ALTER TABLE entry ALTER CONSTRAINT entry_parent_fkey {NOT DEFERRABLE|DEFERRABLE INITIALLY DEFERRED}",
];

const PARTITION_COMMANDS: &[&str] = &[
    "CREATE TABLE new_part PARTITION OF <target> {FOR VALUES FROM (200) TO (300)|DEFAULT}",
    "ALTER TABLE <target> ATTACH PARTITION incoming {FOR VALUES FROM (200) TO (300)|DEFAULT}",
    "ALTER TABLE <target> DETACH PARTITION <target>_high {|CONCURRENTLY}
     {||THEN DROP TABLE <target>_high|THEN ALTER TABLE <target> ATTACH PARTITION <target>_high FOR VALUES FROM (9) TO (300)}",
    "{ALTER TABLE <target> DETACH PARTITION <leaf>|DROP TABLE <target>_high CASCADE}",
];

const TABLE_COMMANDS: &[&str] = &[
    "ALTER TABLE <target> RENAME TO former{|; CREATE VIEW <target> AS TABLE former}",
    "ALTER TABLE <target> RENAME TO former; CREATE TABLE <target> (LIKE former INCLUDING ALL); INSERT INTO <target> TABLE former",
    "DROP TABLE <target> CASCADE",
    "ALTER TABLE incoming INHERIT <target>{| THEN ALTER TABLE incoming NO INHERIT <target>
     -- or: LOCK ONLY <target>; ALTER TABLE incoming NO INHERIT <target>}",
    "CREATE RULE noted AS ON UPDATE TO <target> DO ALSO NOTIFY changed",
];

const OTHER_OBJECT_COMMANDS: &[&str] = &[
    "REFRESH MATERIALIZED VIEW summary -- or: REFRESH MATERIALIZED VIEW summary; REFRESH MATERIALIZED VIEW summary",
    "REFRESH MATERIALIZED VIEW CONCURRENTLY summary",
    "ALTER TYPE state ADD VALUE 'late' {|BEFORE 'open'} THEN UPDATE <target> SET state = 'late' WHERE id = <late id>",
    "ALTER TYPE state RENAME VALUE 'open' TO 'sent'",
    "ALTER TYPE place {ADD ATTRIBUTE z int|DROP ATTRIBUTE x}",
    "ALTER DOMAIN quantity {ADD CHECK (VALUE > 0)|SET NOT NULL}",
    "CREATE TRIGGER late AFTER UPDATE OR DELETE ON <target> FOR EACH ROW EXECUTE FUNCTION write_audit()",
    "{DROP TRIGGER audited ON <target>|ALTER TABLE <target> DISABLE TRIGGER audited}",
    "CREATE OR REPLACE VIEW listing AS SELECT id, <column>, shelf FROM <target> WHERE id > 4",
    "ALTER FUNCTION matches {COST 5|STRICT|SET work_mem = '1MB'}",
    "ALTER SEQUENCE ticket {RESTART 500|INCREMENT 10}",
];
