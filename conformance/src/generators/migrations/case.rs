//! Generates a random case. Its statements and commands usually share a table, a column and a row, because otherwise
//! they would rarely conflict.
//!
//! In a template, `{a|b}` is a random alternative, `<table>` is the paused statement's table, `<target>` is the
//! command's table, and `<leaf>` is that table or one of its partitions. `<stop>` is the condition in which the
//! statement pauses at `<row>`. [`CaseBuilder::fill_template`] defines the other placeholders.

use super::commands::{COMMAND_GROUPS, CommandGroup};
use super::schema::{self, COLUMNS, Column, OBJECTS, ROWS, TABLES};
use super::script::{Role, Step};
use super::statements::{Access, OBJECT_USES, READ_BACK, SHORT_CHANGES, WIDE_CHANGE};
use crate::rng::SeededRng;

/// The point at which the application session is paused while another session starts a DDL or maintenance command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PausePoint {
    /// The paused session's transaction has a snapshot but no locks.
    AfterSnapshot,
    BetweenStatements,
    BeforeFirstRow,
    BetweenRows,
    InCursor,
    AtTableLock,
    AtRowLock,
    InTrigger,
    InCascade,
    /// The DDL or maintenance command has already run, but is not committed.
    AfterUncommittedCommand,
    /// The DDL or maintenance command itself is paused, while it computes a row's index entry.
    InsideCommand,
}

impl PausePoint {
    fn random(dice: &mut SeededRng, access: Access) -> PausePoint {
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
            Access::Query | Access::Function => &[InCursor, InCursor, InCursor],
            Access::Update | Access::OtherChange => &[AtRowLock, AtRowLock, InTrigger, InTrigger],
            Access::Cascade => &[AtRowLock, InTrigger, InCascade, InCascade],
        };
        *dice.pick(&[&of_all, own].concat())
    }
}

const BEGIN: &str = "BEGIN ISOLATION LEVEL <level>";
const END: &str = "{COMMIT|COMMIT|COMMIT|COMMIT|COMMIT|ROLLBACK}";
const SCANS: &str = "{SET enable_seqscan = off; SET enable_bitmapscan = off|SET enable_seqscan = off; SET enable_bitmapscan = off\
    |SET enable_seqscan = off; SET enable_indexscan = off|SET enable_indexscan = off; SET enable_bitmapscan = off}";
const STOP_TRIGGER: &str = "CREATE {TRIGGER stop <timing> <events> FOR EACH ROW|TRIGGER stop <timing> <events>\
    |CONSTRAINT TRIGGER stop AFTER <events> INITIALLY DEFERRED FOR EACH ROW} EXECUTE FUNCTION stop_trigger(<row>)";

struct Case<'a> {
    dice: &'a mut SeededRng,
    /// The index in [`TABLE_NAMES`] of the table that the paused statement uses.
    table: usize,
    target: usize,
    is_partitioned: [bool; 3],
    column: &'static Column,
    row: i32,
    level: &'static str,
    /// The steps of the DDL or maintenance command under test.
    command: Vec<Step>,
    steps: Vec<Step>,
}

pub(super) struct GeneratedCase {
    pub point: PausePoint,
    /// The table that the DDL or maintenance command works on.
    pub target: &'static str,
    /// The steps that create and fill the tables.
    pub table_steps: Vec<Step>,
    pub other_steps: Vec<Step>,
}

pub(super) fn generate(dice: &mut SeededRng) -> GeneratedCase {
    let families: Vec<&CommandGroup> =
        COMMAND_GROUPS.iter().flat_map(|family| std::iter::repeat_n(family, family.weight)).collect();
    let family = *dice.pick(&families);
    let access = if dice.chance(50) { family.least_blocked } else { *dice.pick(Access::ALL) };
    let (mut point, any) = (PausePoint::random(dice, access), dice.below(3));
    let (table, target) = match access {
        Access::Cascade => *dice.pick(&[(0, 1), (0, 2), (0, 2), (1, 2)]),
        Access::Function => (dice.below(3), any),
        _ => (if dice.chance(75) { any } else { dice.below(3) }, any),
    };
    let mut is_partitioned = [(); 3].map(|()| dice.chance(12));
    is_partitioned[target] = family.partitioned.unwrap_or(is_partitioned[target]);
    let levels = ["REPEATABLE READ", "SERIALIZABLE", "READ COMMITTED", "READ COMMITTED", "READ COMMITTED"];
    let level = *dice.pick(if point == PausePoint::AfterSnapshot { &levels[..2] } else { &levels });
    let (column, row) = (dice.pick(COLUMNS), dice.between(1, 4));
    let mut case = Case {
        dice,
        table,
        target,
        is_partitioned,
        column,
        row,
        level,
        command: Vec::new(),
        steps: Vec::new(),
    };
    let template = *case.dice.pick(family.commands);
    case.command = case.fill(template).split(" THEN ").map(|text| Step::new(family.role, text)).collect();
    if point == PausePoint::AfterUncommittedCommand
        && ["CONCURRENTLY", "VACUUM"].iter().any(|word| mentions(&case.command, word))
    {
        point = PausePoint::InsideCommand;
    }
    case.generate_sessions(access, point);
    case.with_schema(point)
}

impl Case<'_> {
    fn generate_sessions(&mut self, access: Access, point: PausePoint) {
        self.add(Role::Worker, SCANS);
        self.add(Role::Third, SCANS);
        let statement = self.paused_statement(access, point);
        self.add_third_session_steps(0, 1);
        if matches!(point, PausePoint::AfterUncommittedCommand | PausePoint::InsideCommand) {
            self.move_command_first(point, &statement);
        } else {
            self.worker_first(point, &statement);
        }
        self.add(Role::Worker, READ_BACK);
        if self.dice.chance(40) {
            let next = self.any_statement();
            self.add(Role::Worker, next);
        }
        self.add_third_session_steps(0, 1);
        self.add(Role::Worker, END);
        self.add(Role::Third, "COMMIT");
        if point != PausePoint::InCursor && self.dice.chance(20) {
            self.add(Role::Worker, &statement);
        }
    }

    /// Returns the statement to pause. It may be prepared, and may have run before, so that its plans are cached.
    fn paused_statement(&mut self, access: Access, point: PausePoint) -> String {
        let template = self.statement(access);
        let stop = match point {
            PausePoint::BeforeFirstRow => "AND (SELECT stop_if(true))",
            PausePoint::BetweenRows => "AND stop_if(id = <row>)",
            _ => "",
        };
        let mut statement = self.fill(&template.replace("<stop>", stop));
        if point != PausePoint::InCursor && !statement.starts_with("DO") && self.dice.chance(20) {
            self.add(Role::Worker, &format!("PREPARE work AS {statement}"));
            statement = "EXECUTE work".into();
        }
        if self.dice.chance(25) {
            self.add(Role::Worker, &format!("BEGIN; {statement}"));
            self.add(Role::Worker, "ROLLBACK");
        }
        statement
    }

    fn worker_first(&mut self, point: PausePoint, statement: &str) {
        match point {
            PausePoint::BeforeFirstRow | PausePoint::BetweenRows => self.block_session(Role::Worker),
            PausePoint::InTrigger => {
                self.add(Role::Setup, STOP_TRIGGER);
                self.block_session(Role::Worker);
            }
            PausePoint::AtTableLock => {
                self.add(Role::Holder, "BEGIN; LOCK {<table>|<target>} {|IN EXCLUSIVE MODE}");
            }
            PausePoint::AtRowLock => self.add(
                Role::Holder,
                "BEGIN; {SELECT FROM <table> WHERE id = <row> FOR UPDATE|UPDATE <table> SET <change> WHERE id = <row>}",
            ),
            PausePoint::InCascade => self.add(Role::Holder, "BEGIN; SELECT FROM <child> WHERE id = <row> FOR UPDATE"),
            _ => {}
        }
        self.add(Role::Worker, BEGIN);
        match point {
            PausePoint::AfterSnapshot => self.add(Role::Worker, "SELECT 1"),
            PausePoint::InCursor => {
                self.add(Role::Worker, &format!("DECLARE work CURSOR FOR {statement}{{|; FETCH 2 work}}"));
            }
            _ => self.add(Role::Worker, statement),
        }
        // A session that queues for the same lock as the worker races with it afterwards, and then the results cannot
        // be compared.
        let has_third = point != PausePoint::AtTableLock || self.dice.chance(20);
        if matches!(point, PausePoint::AfterSnapshot | PausePoint::BeforeFirstRow | PausePoint::InCursor)
            && self.dice.chance(60)
        {
            self.add(Role::Third, WIDE_CHANGE);
        } else if has_third {
            self.add_third_session_steps(0, 2);
        }
        for step in self.command.clone() {
            self.steps.push(step);
            if has_third {
                self.add_third_session_steps(1, 2);
            }
        }
        match point {
            PausePoint::AfterSnapshot | PausePoint::BetweenStatements => {
                if self.dice.chance(75) {
                    self.add(Role::Worker, READ_BACK);
                }
                self.add(Role::Worker, statement);
            }
            PausePoint::InCursor => self.add(Role::Worker, "FETCH ALL work; CLOSE work"),
            _ => self.add(Role::Holder, END),
        }
    }

    fn move_command_first(&mut self, point: PausePoint, statement: &str) {
        let role = self.command[0].role;
        if point == PausePoint::InsideCommand {
            self.add(Role::Setup, "CREATE INDEX ON <target> (stop_in_index(id = <id>))");
            self.block_session(role);
        } else {
            self.add(role, "BEGIN");
        }
        self.steps.push(self.command[0].clone());
        self.add(Role::Worker, BEGIN);
        self.add(Role::Worker, statement);
        if point == PausePoint::InsideCommand {
            self.add_third_session_steps(1, 3);
            self.add(Role::Holder, "COMMIT");
        } else {
            self.add(role, END);
        }
        self.steps.extend_from_slice(&self.command[1..]);
    }

    /// Adds steps that make a session block in the SQL function `stop_if`, until the session that holds the lock ends
    /// its transaction.
    fn block_session(&mut self, role: Role) {
        self.add(Role::Holder, "BEGIN; SELECT pg_advisory_xact_lock(1)");
        self.add(role, "SET application_name = stopped");
    }

    fn add_third_session_steps(&mut self, at_least: i32, at_most: i32) {
        for _ in 0..self.dice.between(at_least, at_most) {
            let has_begun =
                self.steps.iter().any(|step| step.role == Role::Third && step.sql.starts_with("BEGIN"));
            if !has_begun && self.dice.chance(4) {
                self.add(Role::Third, BEGIN);
            }
            let template =
                if self.dice.chance(80) { *self.dice.pick(SHORT_CHANGES) } else { self.any_statement() };
            self.add(Role::Third, template);
        }
    }

    fn statement(&mut self, access: Access) -> &'static str {
        let uses: Vec<_> = OBJECT_USES.iter().filter(|(object, _)| mentions(&self.command, object)).collect();
        if !uses.is_empty() && self.dice.chance(60) {
            return self.dice.pick(&uses).1;
        }
        access.statements()[self.dice.below(access.statements().len())]
    }

    fn any_statement(&mut self) -> &'static str {
        let access = *self.dice.pick(Access::ALL);
        self.statement(access)
    }

    /// Returns the complete case: its steps, preceded by those that create the tables and any other objects that they
    /// use.
    fn with_schema(mut self, point: PausePoint) -> GeneratedCase {
        // With an index on `shelf`, some updates are heap-only and others are not.
        for (chances, template) in [(80, "CREATE INDEX ON <target> (shelf)"), (15, "ANALYZE <target>")] {
            if self.dice.chance(chances) {
                self.add(Role::Setup, template);
            }
        }
        for (name, template) in OBJECTS {
            if mentions(&self.steps, name) || ["audited", "old_index"].contains(name) && self.dice.chance(15)
            {
                self.add(Role::Setup, template);
                self.steps.rotate_right(1);
            }
        }
        let mut other_steps = std::mem::take(&mut self.steps);
        for template in schema::tables(self.dice, self.is_partitioned) {
            self.add(Role::Setup, &template);
        }
        other_steps.sort_by_key(|step| step.role != Role::Setup);
        GeneratedCase { point, target: TABLES[self.target], table_steps: self.steps, other_steps }
    }

    fn add(&mut self, role: Role, template: &str) {
        let text = self.fill(template);
        self.steps.push(Step::new(role, &text));
    }

    fn fill(&mut self, template: &str) -> String {
        let (id, late_id) = (self.dice.between(1, ROWS), self.dice.between(self.row + 1, ROWS));
        // A value may use the names after it.
        let values = [
            ("<stop>", ""),
            ("<rows>", "{id = <row>|id <= 6|id >= <row>|true}"),
            ("<function>", "{matches|value_of|value_of|summary_of}"),
            ("<timing>", *self.dice.pick(&["BEFORE", "AFTER"])),
            ("<events>", "INSERT OR UPDATE OR DELETE ON <table or child>"),
            ("<table or child>", *self.dice.pick(&["<table>", "<table>", "<child>"])),
            ("<change>", "<column> = <changed>"),
            ("<changed>", self.column.new_value),
            ("<column>", self.column.name),
            ("<condition>", self.column.condition),
            ("<index>", *self.dice.pick(self.column.indexes)),
            ("<leaf>", if self.is_partitioned[self.target] { "<target>_low" } else { "<target>" }),
            ("<table>", TABLES[self.table]),
            ("<child>", TABLES[(self.table + 1).min(TABLES.len() - 1)]),
            ("<target>", TABLES[self.target]),
            ("<any table>", *self.dice.pick(&TABLES)),
            ("<level>", self.level),
            ("<row>", &self.row.to_string()),
            ("<id>", &id.to_string()),
            ("<late id>", &late_id.to_string()),
        ];
        let text = values.iter().fold(template.to_owned(), |text, (name, value)| text.replace(name, value));
        self.dice.expand(&text)
    }
}

fn mentions(steps: &[Step], name: &str) -> bool {
    let mut words = steps.iter().flat_map(|step| step.sql.split(|c: char| !c.is_alphanumeric() && c != '_'));
    words.any(|word| word == name)
}
