//! What sessions write to the server's log, which is standard error: reports, statements, durations and connections,
//! in PostgreSQL's form and under its `log_*` settings. The server's own events go there through `tracing`.

use crate::activity::SharedActivity;
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum, PlainEnv, Settings as Formats, builtin, timestamp};
use redoubt_sql::tree::{Statement, StatementKind, UtilityStatement};
use redoubt_statement::settings::{Parameter, Settings, zone_by_name};
use redoubt_txn::Backend;
use std::io::Write;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

const SECOND_US: i64 = 1_000_000;
/// From 1970 to 2000.
const UNIX_EPOCH_US: i64 = 946_684_800 * SECOND_US;

/// Whom lines are about: what `log_line_prefix` can show.
#[derive(Default)]
pub(crate) struct Subject {
    backend: Weak<Backend>,
    activity: SharedActivity,
    user: Arc<str>,
    database: Arc<str>,
    lines: AtomicU64,
}

/// Whether a severity is at or above a setting's level. For the log, LOG ranks between ERROR and FATAL.
fn reaches(severity: Severity, level: &str) -> bool {
    const ORDER: [&str; 7] = ["info", "notice", "warning", "error", "log", "fatal", "panic"];
    let rank = |name: &str| ORDER.iter().position(|known| known.eq_ignore_ascii_case(name));
    rank(severity.as_str()) >= rank(level)
}

fn entry(message: String) -> PgError {
    PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message)
}

fn host_and_port(peer: Option<(IpAddr, u16)>) -> String {
    peer.map_or("host=[local]".into(), |(host, port)| format!("host={host} port={port}"))
}

fn time(settings: &Settings, at_us: i64, fraction: &str) -> Option<String> {
    let timezone = zone_by_name(settings.text(Parameter::LogTimezone))?;
    let env = PlainEnv::new(Formats { timezone, ..Formats::default() }, at_us);
    let args = [Datum::TimestampTz(at_us), Datum::text(format!("YYYY-MM-DD HH24:MI:SS{fraction} TZ"))];
    let text = builtin("timestamptz_to_char")?(&CallContext::new(&env), &args).ok()?;
    text.as_str().ok().map(str::to_owned)
}

impl Subject {
    /// The number of the last line. The rest follows from the login.
    pub(crate) fn describe_for_move(&self) -> u64 {
        let Subject { lines, backend: _, activity: _, user: _, database: _ } = self;
        lines.load(Ordering::Relaxed)
    }

    pub(crate) fn restore_moved(&self, lines: u64) {
        self.lines.store(lines, Ordering::Relaxed);
    }

    pub(crate) fn new(
        backend: &Arc<Backend>,
        activity: SharedActivity,
        user: Arc<str>,
        database: Arc<str>,
    ) -> Arc<Subject> {
        Arc::new(Subject {
            backend: Arc::downgrade(backend),
            activity,
            user,
            database,
            lines: AtomicU64::new(0),
        })
    }

    /// Writes a report, if the settings ask for it, with the statement that it is about, if that is not empty.
    fn write(&self, settings: &Settings, report: &PgError, statement: &str) {
        let fields = report.fields();
        if !reaches(fields.severity, settings.text(Parameter::LogMinMessages)) {
            return;
        }
        let mut out = String::new();
        let mut line = |label: &str, text: &str| {
            self.lines.fetch_add(1, Ordering::Relaxed);
            let line = format!("{}{label}:  {text}", self.prefix(settings, report));
            // No client can make up a line of its own.
            out += &line.replace('\n', "\n\t");
            out.push('\n');
        };
        let verbosity = settings.text(Parameter::LogErrorVerbosity);
        let state = if verbosity == "verbose" { format!("{}: ", fields.code) } else { String::new() };
        let before = fields.position.and_then(|at| statement.get(..at));
        let position =
            before.map_or(String::new(), |text| format!(" at character {}", text.chars().count() + 1));
        line(fields.severity.as_str(), &format!("{state}{}{position}", fields.message));
        for (label, text) in
            [("DETAIL", &fields.detail), ("HINT", &fields.hint), ("CONTEXT", &fields.context)]
        {
            text.iter().filter(|_| verbosity != "terse").for_each(|text| line(label, text));
        }
        if verbosity == "verbose" {
            let source = fields.source;
            line("LOCATION", &format!("{}, {}:{}", source.routine(), source.file(), source.line()));
        }
        if !statement.is_empty() && reaches(fields.severity, settings.text(Parameter::LogMinErrorStatement)) {
            line("STATEMENT", statement);
        }
        // A log that cannot be written is no reason to fail a statement.
        let _written = std::io::stderr().write_all(out.as_bytes());
    }

    fn prefix(&self, settings: &Settings, report: &PgError) -> String {
        let (mut out, mut rest) = (String::new(), settings.text(Parameter::LogLinePrefix));
        while let Some((plain, escape)) = rest.split_once('%') {
            let behind = escape.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit());
            let padding: i16 = escape[..escape.len() - behind.len()].parse().unwrap_or(0);
            let mut letters = behind.chars();
            let text =
                letters.next().and_then(|letter| self.escape(letter, settings, report)).unwrap_or_default();
            let width = usize::from(padding.unsigned_abs());
            out += &if padding < 0 {
                format!("{plain}{text:<width$}")
            } else {
                format!("{plain}{text:>width$}")
            };
            rest = letters.as_str();
        }
        out + rest
    }

    fn escape(&self, letter: char, settings: &Settings, report: &PgError) -> Option<String> {
        let (activity, backend, now_us) = (self.activity.lock(), self.backend.upgrade(), timestamp::now_us());
        let pid = backend.as_ref().map_or(0, |backend| backend.pid());
        let name = |name: &str| if name.is_empty() { "[unknown]" } else { name }.to_string();
        Some(match (letter, activity.client_address) {
            ('a', _) => name(&activity.application_name),
            ('u', _) => name(&self.user),
            ('d', _) => name(&self.database),
            ('h' | 'r', None) => "[local]".into(),
            ('h', Some((host, _))) => host.to_string(),
            ('r', Some((host, port))) => format!("{host}({port})"),
            ('b', _) => if activity.automatic { "autovacuum worker" } else { "client backend" }.into(),
            ('p', _) => pid.to_string(),
            ('t', _) => time(settings, now_us, "")?,
            ('m', _) => time(settings, now_us, ".MS")?,
            ('s', _) => time(settings, activity.session_start_us, "")?,
            ('n', _) => format!("{:.3}", (now_us + UNIX_EPOCH_US) as f64 / SECOND_US as f64),
            ('c', _) => format!("{:x}.{pid:x}", (activity.session_start_us + UNIX_EPOCH_US) / SECOND_US),
            ('e', _) => report.code().to_string(),
            ('l', _) => self.lines.load(Ordering::Relaxed).to_string(),
            ('%', _) => "%".into(),
            _ => return None,
        })
    }
}

impl Instance {
    /// Logs a report about a client that has no session.
    pub fn log(&self, peer: Option<(IpAddr, u16)>, report: &PgError) {
        let subject = Subject::default();
        let mut activity = subject.activity.lock();
        (activity.client_address, activity.session_start_us) = (peer, timestamp::now_us());
        drop(activity);
        subject.write(&self.settings(), report, "");
    }

    /// A client has connected.
    pub fn log_arrival(&self, peer: Option<(IpAddr, u16)>) {
        if self.settings().lists(Parameter::LogConnections, "receipt") {
            self.log(peer, &entry(format!("connection received: {}", host_and_port(peer))));
        }
    }
}

/// The values of `log_statement`; each logs what those before it do.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Logged {
    Ddl,
    Mod,
    All,
}

impl Session {
    /// Logs a report.
    pub fn log(&self, report: &PgError, statement: &str) {
        self.subject.write(&self.settings.borrow(), report, statement);
    }

    /// The client has been let in.
    pub fn log_connection(&self) {
        if self.settings.borrow().lists(Parameter::LogConnections, "authorization") {
            let Subject { user, database, .. } = &*self.subject;
            let application = match &*self.settings.text(Parameter::ApplicationName) {
                "" => String::new(),
                name => format!(" application_name={name}"),
            };
            self.log(
                &entry(format!("connection authorized: user={user} database={database}{application}")),
                "",
            );
        }
    }

    /// The connection ends.
    pub fn log_disconnection(&self) {
        if self.settings.bool(Parameter::LogDisconnections) {
            let Subject { user, database, activity, .. } = &*self.subject;
            let ms = (timestamp::now_us() - activity.lock().session_start_us) / 1000;
            let time =
                format!("{}:{:02}:{:02}.{:03}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
            let peer = host_and_port(self.facts.client_address);
            self.log(
                &entry(format!("disconnection: session time: {time} user={user} database={database} {peer}")),
                "",
            );
        }
    }

    /// Passes `log_lock_waits` on to the transaction layer.
    pub(crate) fn apply_log_lock_waits(&self) {
        let log = self.settings.bool(Parameter::LogLockWaits).then(|| {
            let (subject, instance) = (self.subject.clone(), Arc::downgrade(&self.instance));
            Arc::new(move |message: String| {
                let statement = subject.activity.lock().query.clone();
                if let Some(instance) = instance.upgrade() {
                    subject.write(&instance.settings(), &entry(message), &statement);
                }
            }) as _
        });
        self.facts.backend.log_long_waits(log);
    }

    /// Whether a statement may come to be logged with its text.
    pub(crate) fn may_log_statements(&self) -> bool {
        let settings = self.settings.borrow();
        settings.text(Parameter::LogStatement) != "none"
            || settings.int(Parameter::LogMinDurationStatement) >= 0
    }

    /// Runs what a client has sent, under `log_statement`, `log_duration` and `log_min_duration_statement`.
    /// `prepared` is the name and the parameters of a statement of the extended protocol.
    pub(crate) fn logged(
        &mut self,
        text: &str,
        prepared: Option<&(String, Option<String>)>,
        run: impl FnOnce(&mut Session) -> PgResult<()>,
    ) -> PgResult<()> {
        let with_text = |before: &str| match prepared {
            None => entry(format!("{before}statement: {text}")),
            Some((name, parameters)) => {
                parameters.iter().fold(entry(format!("{before}execute {name}: {text}")), PgError::detail)
            }
        };
        let is_logged = self.logs_text(text);
        if is_logged {
            self.notice_in(&with_text(""), "");
        }
        run(self)?;
        let (always, least_ms) = (
            self.settings.bool(Parameter::LogDuration),
            self.settings.int(Parameter::LogMinDurationStatement),
        );
        if always || least_ms >= 0 {
            let took_us = timestamp::now_us() - self.facts.statement_timestamp_us;
            let duration = || format!("duration: {:.3} ms", took_us as f64 / 1e3);
            let is_slow = least_ms >= 0 && took_us >= least_ms * 1000;
            if is_slow && !is_logged {
                self.notice_in(&with_text(&(duration() + "  ")), "");
            } else if is_slow || always {
                self.notice_in(&entry(duration()), "");
            }
        }
        Ok(())
    }

    fn logs_text(&self, text: &str) -> bool {
        let level = match &*self.settings.text(Parameter::LogStatement) {
            "none" => return false,
            "all" => return true,
            "ddl" => Logged::Ddl,
            _ => Logged::Mod,
        };
        redoubt_sql::parse(text).iter().flatten().any(|statement| self.logged_from(statement) <= level)
    }

    fn logged_from(&self, statement: &Statement) -> Logged {
        use UtilityStatement as U;
        let utility = match &statement.kind {
            StatementKind::Utility(utility) => utility,
            StatementKind::Query(_) => return Logged::All,
            _ => return Logged::Mod,
        };
        match &**utility {
            U::Truncate { .. } => Logged::Mod,
            U::Copy(copy) if copy.is_from => Logged::Mod,
            U::Prepare { statement, .. } => self.logged_from(statement),
            U::Explain(explain) if crate::explain::runs(explain) => self.logged_from(&explain.statement),
            U::Execute(execute) => {
                let prepared =
                    self.find_prepared(execute.name.as_str()).ok().filter(|prepared| prepared.dml.is_some());
                if prepared.is_some_and(|prepared| !prepared.is_query()) { Logged::Mod } else { Logged::All }
            }
            U::AlterSystem(_) | U::Cluster { .. } => Logged::Ddl,
            other if crate::utility::defines_nothing(other) => Logged::All,
            _ => Logged::Ddl,
        }
    }
}
