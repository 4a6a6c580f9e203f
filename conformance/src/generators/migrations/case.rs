//! Generates a random case. Its statements and commands usually share a table, a column and a row, because otherwise
//! they would rarely conflict.
//!
//! In a template, `{a|b}` is a random alternative, `<table>` is the paused statement's table, `<target>` is the
//! command's table, and `<leaf>` is that table or one of its partitions. `<stop>` is the condition in which the
//! statement pauses at `<row>`. [`CaseBuilder::fill_template`] defines the other placeholders.

use super::commands::{COMMAND_GROUPS, CommandGroup};
use super::schema::{self, COLUMNS, Column, OPTIONAL_OBJECTS, ROWS_PER_TABLE, TABLE_NAMES};
use super::script::{SessionRole, Step};
use super::statements::{
    MANY_ROW_UPDATE, READ_BACK_QUERIES, SMALL_DML_STATEMENTS, STATEMENTS_BY_OBJECT, TableAccessKind,
};
use crate::rng::SeededRng;

/// The point at which the application session is paused while another session starts a DDL or maintenance command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PausePoint {
    /// The session pauses when its transaction has taken a snapshot but holds no locks yet.
    AfterSnapshot,
    BetweenStatements,
    BeforeFirstRow,
    BetweenRows,
    InCursor,
    AtTableLock,
    AtRowLock,
    InTrigger,
    InCascade,
    /// The DDL or maintenance command has already run in a transaction that has not yet committed.
    AfterUncommittedCommand,
    /// The paused statement is the DDL or maintenance command itself. It pauses while computing a row's index entry.
    InsideCommand,
}

impl PausePoint {
    fn random(rng: &mut SeededRng, access: TableAccessKind) -> PausePoint {
        use PausePoint::*;
        let of_all = [
            AfterSnapshot,
            AfterSnapshot,
            BetweenStatements,
            BeforeFirstRow,
            BetweenRows,
            BetweenRows,
            AtTableLock,
            AfterUncommittedCommand,
            AfterUncommittedCommand,
        ];
        let own: &[PausePoint] = match access {
            TableAccessKind::Query | TableAccessKind::Function => &[InCursor, InCursor, InCursor],
            TableAccessKind::Update | TableAccessKind::OtherChange => {
                &[AtRowLock, AtRowLock, InTrigger, InTrigger]
            }
            TableAccessKind::Cascade => &[AtRowLock, InTrigger, InCascade, InCascade],
        };
        *rng.pick(&[&of_all, own].concat())
    }
}

const BEGIN_TEMPLATE: &str = "BEGIN ISOLATION LEVEL <level>";
const END_TRANSACTION_TEMPLATE: &str = "{COMMIT|COMMIT|COMMIT|COMMIT|COMMIT|ROLLBACK}";
const SCAN_SETTINGS_TEMPLATE: &str = "{SET enable_seqscan = off; SET enable_bitmapscan = off|SET enable_seqscan = off; SET enable_bitmapscan = off\
    |SET enable_seqscan = off; SET enable_indexscan = off|SET enable_indexscan = off; SET enable_bitmapscan = off}";
const PAUSE_TRIGGER_TEMPLATE: &str = "CREATE {TRIGGER stop <timing> <events> FOR EACH ROW|TRIGGER stop <timing> <events>\
    |CONSTRAINT TRIGGER stop AFTER <events> INITIALLY DEFERRED FOR EACH ROW} EXECUTE FUNCTION stop_trigger(<row>)";

struct CaseBuilder<'a> {
    rng: &'a mut SeededRng,
    /// The index in [`TABLE_NAMES`] of the table that the paused statement uses.
    worker_table_index: usize,
    command_table_index: usize,
    is_partitioned: [bool; 3],
    column: &'static Column,
    pause_row_id: i32,
    isolation_level: &'static str,
    /// The steps of the DDL or maintenance command under test.
    command_steps: Vec<Step>,
    steps: Vec<Step>,
}

pub(super) struct GeneratedCase {
    pub pause_point: PausePoint,
    /// The table that the DDL or maintenance command works on.
    pub command_table: &'static str,
    /// The steps that create and fill the tables.
    pub table_steps: Vec<Step>,
    pub other_steps: Vec<Step>,
}

pub(super) fn generate_case(rng: &mut SeededRng) -> GeneratedCase {
    let families: Vec<&CommandGroup> =
        COMMAND_GROUPS.iter().flat_map(|family| std::iter::repeat_n(family, family.weight)).collect();
    let family = *rng.pick(&families);
    let access = if rng.chance(50) { family.least_blocked_access } else { *rng.pick(TableAccessKind::ALL) };
    let (mut point, any) = (PausePoint::random(rng, access), rng.next_below(3));
    let (worker_table_index, command_table_index) = match access {
        TableAccessKind::Cascade => *rng.pick(&[(0, 1), (0, 2), (0, 2), (1, 2)]),
        TableAccessKind::Function => (rng.next_below(3), any),
        _ => (if rng.chance(75) { any } else { rng.next_below(3) }, any),
    };
    let mut is_partitioned = [(); 3].map(|()| rng.chance(12));
    is_partitioned[command_table_index] =
        family.requires_partitioned.unwrap_or(is_partitioned[command_table_index]);
    let levels = ["REPEATABLE READ", "SERIALIZABLE", "READ COMMITTED", "READ COMMITTED", "READ COMMITTED"];
    let isolation_level = *rng.pick(if point == PausePoint::AfterSnapshot { &levels[..2] } else { &levels });
    let (column, pause_row_id) = (rng.pick(COLUMNS), rng.between(1, 4));
    let mut case = CaseBuilder {
        rng,
        worker_table_index,
        command_table_index,
        is_partitioned,
        column,
        pause_row_id,
        isolation_level,
        command_steps: Vec::new(),
        steps: Vec::new(),
    };
    let template = *case.rng.pick(family.commands);
    case.command_steps =
        case.fill_template(template).split(" THEN ").map(|text| Step::new(family.role, text)).collect();
    if point == PausePoint::AfterUncommittedCommand
        && ["CONCURRENTLY", "VACUUM"].iter().any(|word| any_step_mentions(&case.command_steps, word))
    {
        point = PausePoint::InsideCommand;
    }
    case.generate_sessions(access, point);
    case.finish_with_schema(point)
}

impl CaseBuilder<'_> {
    fn generate_sessions(&mut self, access: TableAccessKind, point: PausePoint) {
        self.add_step(SessionRole::Application, SCAN_SETTINGS_TEMPLATE);
        self.add_step(SessionRole::Third, SCAN_SETTINGS_TEMPLATE);
        let statement = self.paused_statement(access, point);
        self.add_third_session_steps(0, 1);
        if matches!(point, PausePoint::AfterUncommittedCommand | PausePoint::InsideCommand) {
            self.add_steps_starting_with_command(point, &statement);
        } else {
            self.add_steps_worker_first(point, &statement);
        }
        self.add_step(SessionRole::Application, READ_BACK_QUERIES);
        if self.rng.chance(40) {
            let next = self.random_statement_of_any_kind();
            self.add_step(SessionRole::Application, next);
        }
        self.add_third_session_steps(0, 1);
        self.add_step(SessionRole::Application, END_TRANSACTION_TEMPLATE);
        self.add_step(SessionRole::Third, "COMMIT");
        if point != PausePoint::InCursor && self.rng.chance(20) {
            self.add_step(SessionRole::Application, &statement);
        }
    }

    /// Returns the application statement that the case pauses. Steps may be added that prepare it or run it beforehand,
    /// so that its plans are cached.
    fn paused_statement(&mut self, access: TableAccessKind, point: PausePoint) -> String {
        let template = self.random_statement(access);
        let stop = match point {
            PausePoint::BeforeFirstRow => "AND (SELECT stop_if(true))",
            PausePoint::BetweenRows => "AND stop_if(id = <row>)",
            _ => "",
        };
        let mut statement = self.fill_template(&template.replace("<stop>", stop));
        if point != PausePoint::InCursor && !statement.starts_with("DO") && self.rng.chance(20) {
            self.add_step(SessionRole::Application, &format!("PREPARE work AS {statement}"));
            statement = "EXECUTE work".into();
        }
        if self.rng.chance(25) {
            self.add_step(SessionRole::Application, &format!("BEGIN; {statement}"));
            self.add_step(SessionRole::Application, "ROLLBACK");
        }
        statement
    }

    fn add_steps_worker_first(&mut self, point: PausePoint, statement: &str) {
        match point {
            PausePoint::BeforeFirstRow | PausePoint::BetweenRows => self.add_blocking_steps(SessionRole::Application),
            PausePoint::InTrigger => {
                self.add_step(SessionRole::Setup, PAUSE_TRIGGER_TEMPLATE);
                self.add_blocking_steps(SessionRole::Application);
            }
            PausePoint::AtTableLock => {
                self.add_step(SessionRole::LockHolder, "BEGIN; LOCK {<table>|<target>} {|IN EXCLUSIVE MODE}");
            }
            PausePoint::AtRowLock => self.add_step(
                SessionRole::LockHolder,
                "BEGIN; {SELECT FROM <table> WHERE id = <row> FOR UPDATE|UPDATE <table> SET <change> WHERE id = <row>}",
            ),
            PausePoint::InCascade => self.add_step(SessionRole::LockHolder, "BEGIN; SELECT FROM <child> WHERE id = <row> FOR UPDATE"),
            _ => {}
        }
        self.add_step(SessionRole::Application, BEGIN_TEMPLATE);
        match point {
            PausePoint::AfterSnapshot => self.add_step(SessionRole::Application, "SELECT 1"),
            PausePoint::InCursor => {
                self.add_step(
                    SessionRole::Application,
                    &format!("DECLARE work CURSOR FOR {statement}{{|; FETCH 2 work}}"),
                );
            }
            _ => self.add_step(SessionRole::Application, statement),
        }
        // A session that queues for the same lock as the worker races with it afterwards, and then the results cannot
        // be compared.
        let has_third = point != PausePoint::AtTableLock || self.rng.chance(20);
        if matches!(point, PausePoint::AfterSnapshot | PausePoint::BeforeFirstRow | PausePoint::InCursor)
            && self.rng.chance(60)
        {
            self.add_step(SessionRole::Third, MANY_ROW_UPDATE);
        } else if has_third {
            self.add_third_session_steps(0, 2);
        }
        for step in self.command_steps.clone() {
            self.steps.push(step);
            if has_third {
                self.add_third_session_steps(1, 2);
            }
        }
        match point {
            PausePoint::AfterSnapshot | PausePoint::BetweenStatements => {
                if self.rng.chance(75) {
                    self.add_step(SessionRole::Application, READ_BACK_QUERIES);
                }
                self.add_step(SessionRole::Application, statement);
            }
            PausePoint::InCursor => self.add_step(SessionRole::Application, "FETCH ALL work; CLOSE work"),
            _ => self.add_step(SessionRole::LockHolder, END_TRANSACTION_TEMPLATE),
        }
    }

    fn add_steps_starting_with_command(&mut self, point: PausePoint, statement: &str) {
        let role = self.command_steps[0].role;
        if point == PausePoint::InsideCommand {
            self.add_step(SessionRole::Setup, "CREATE INDEX ON <target> (stop_in_index(id = <id>))");
            self.add_blocking_steps(role);
        } else {
            self.add_step(role, "BEGIN");
        }
        self.steps.push(self.command_steps[0].clone());
        self.add_step(SessionRole::Application, BEGIN_TEMPLATE);
        self.add_step(SessionRole::Application, statement);
        if point == PausePoint::InsideCommand {
            self.add_third_session_steps(1, 3);
            self.add_step(SessionRole::LockHolder, "COMMIT");
        } else {
            self.add_step(role, END_TRANSACTION_TEMPLATE);
        }
        self.steps.extend_from_slice(&self.command_steps[1..]);
    }

    /// Adds steps that make the session `role` block on an advisory lock in the SQL function `stop_if`, until the
    /// `Holder` session ends its transaction.
    fn add_blocking_steps(&mut self, role: SessionRole) {
        self.add_step(SessionRole::LockHolder, "BEGIN; SELECT pg_advisory_xact_lock(1)");
        self.add_step(role, "SET application_name = stopped");
    }

    fn add_third_session_steps(&mut self, at_least: i32, at_most: i32) {
        for _ in 0..self.rng.between(at_least, at_most) {
            let has_begun = self
                .steps
                .iter()
                .any(|step| step.role == SessionRole::Third && step.sql.starts_with("BEGIN"));
            if !has_begun && self.rng.chance(4) {
                self.add_step(SessionRole::Third, BEGIN_TEMPLATE);
            }
            let template = if self.rng.chance(80) {
                *self.rng.pick(SMALL_DML_STATEMENTS)
            } else {
                self.random_statement_of_any_kind()
            };
            self.add_step(SessionRole::Third, template);
        }
    }

    fn random_statement(&mut self, access: TableAccessKind) -> &'static str {
        let uses: Vec<_> = STATEMENTS_BY_OBJECT
            .iter()
            .filter(|(object, _)| any_step_mentions(&self.command_steps, object))
            .collect();
        if !uses.is_empty() && self.rng.chance(60) {
            return self.rng.pick(&uses).1;
        }
        access.statements()[self.rng.next_below(access.statements().len())]
    }

    fn random_statement_of_any_kind(&mut self) -> &'static str {
        let access = *self.rng.pick(TableAccessKind::ALL);
        self.random_statement(access)
    }

    /// Returns the complete case: its steps, preceded by those that create the tables and any other objects that they
    /// use.
    fn finish_with_schema(mut self, pause_point: PausePoint) -> GeneratedCase {
        // With an index on `shelf`, some updates are heap-only and others are not.
        for (chances, template) in [(80, "CREATE INDEX ON <target> (shelf)"), (15, "ANALYZE <target>")] {
            if self.rng.chance(chances) {
                self.add_step(SessionRole::Setup, template);
            }
        }
        for (name, template) in OPTIONAL_OBJECTS {
            if any_step_mentions(&self.steps, name)
                || ["audited", "old_index"].contains(name) && self.rng.chance(15)
            {
                self.add_step(SessionRole::Setup, template);
                self.steps.rotate_right(1);
            }
        }
        let mut other_steps = std::mem::take(&mut self.steps);
        for template in schema::create_table_statements(self.rng, self.is_partitioned) {
            self.add_step(SessionRole::Setup, &template);
        }
        other_steps.sort_by_key(|step| step.role != SessionRole::Setup);
        GeneratedCase {
            pause_point,
            command_table: TABLE_NAMES[self.command_table_index],
            table_steps: self.steps,
            other_steps,
        }
    }

    fn add_step(&mut self, role: SessionRole, template: &str) {
        let text = self.fill_template(template);
        self.steps.push(Step::new(role, &text));
    }

    fn fill_template(&mut self, template: &str) -> String {
        let (id, late_id) =
            (self.rng.between(1, ROWS_PER_TABLE), self.rng.between(self.pause_row_id + 1, ROWS_PER_TABLE));
        // A value may use the names after it.
        let values = [
            ("<stop>", ""),
            ("<rows>", "{id = <row>|id <= 6|id >= <row>|true}"),
            ("<function>", "{matches|value_of|value_of|summary_of}"),
            ("<timing>", *self.rng.pick(&["BEFORE", "AFTER"])),
            ("<events>", "INSERT OR UPDATE OR DELETE ON <table or child>"),
            ("<table or child>", *self.rng.pick(&["<table>", "<table>", "<child>"])),
            ("<change>", "<column> = <changed>"),
            ("<changed>", self.column.new_value_sql),
            ("<column>", self.column.name),
            ("<condition>", self.column.indexable_condition),
            ("<index>", *self.rng.pick(self.column.index_definitions)),
            (
                "<leaf>",
                if self.is_partitioned[self.command_table_index] { "<target>_low" } else { "<target>" },
            ),
            ("<table>", TABLE_NAMES[self.worker_table_index]),
            ("<child>", TABLE_NAMES[(self.worker_table_index + 1).min(TABLE_NAMES.len() - 1)]),
            ("<target>", TABLE_NAMES[self.command_table_index]),
            ("<any table>", *self.rng.pick(&TABLE_NAMES)),
            ("<level>", self.isolation_level),
            ("<row>", &self.pause_row_id.to_string()),
            ("<id>", &id.to_string()),
            ("<late id>", &late_id.to_string()),
        ];
        let text = values.iter().fold(template.to_owned(), |text, (name, value)| text.replace(name, value));
        self.rng.expand_alternatives(&text)
    }
}

fn any_step_mentions(steps: &[Step], name: &str) -> bool {
    let mut words = steps.iter().flat_map(|step| step.sql.split(|c: char| !c.is_alphanumeric() && c != '_'));
    words.any(|word| word == name)
}
