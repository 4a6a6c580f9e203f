//! Formats one log entry as text, CSV or JSON.

use super::files::{self, Format};
use super::pieces::{Piece, write_pieces};
use crate::error_routines::routine_of;
use chrono::{DateTime, FixedOffset};
use redoubt_error::{PgError, Report, Severity, code};
use redoubt_functions::timestamp;
use redoubt_statement::settings::{Parameter, Settings, zone_by_name};
use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) const SECOND_US: i64 = 1_000_000;
/// The microseconds from 1970-01-01 to 2000-01-01.
const POSTGRES_EPOCH_UNIX_US: i64 = 946_684_800 * SECOND_US;
const TIME_FORMAT_SECONDS: &str = "%F %T %Z";
const TIME_FORMAT_MILLISECONDS: &str = "%F %T%.3f %Z";

/// A session's log line counters: one for text lines, and one for CSV and JSON entries.
#[derive(Default)]
pub(super) struct LogLineCounters {
    text_lines: AtomicU64,
    structured_entries: AtomicU64,
}

impl LogLineCounters {
    pub(super) const fn new() -> Self {
        LogLineCounters { text_lines: AtomicU64::new(0), structured_entries: AtomicU64::new(0) }
    }

    pub(super) fn last_line_number(&self) -> u64 {
        self.text_lines.load(Ordering::Relaxed).max(self.structured_entries.load(Ordering::Relaxed))
    }

    pub(super) fn continue_from(&self, last: u64) {
        self.text_lines.store(last, Ordering::Relaxed);
        self.structured_entries.store(last, Ordering::Relaxed);
    }
}

/// The process that writes a log entry, and its current activity.
#[derive(Default)]
pub(super) struct ProcessInfo {
    pub pid: i32,
    pub backend_type: &'static str,
    pub started_us: i64,
    pub client: Option<LoggedClient>,
    pub virtual_xid: Option<(u32, u32)>,
    pub xid: u32,
    /// A label, such as `PARSE` or `BIND`, that is shown instead of the running statement's command tag.
    pub phase: Option<&'static str>,
    /// The beginning of the running statement's text.
    pub running_statement: String,
    pub is_waiting: bool,
}

/// The client that a log entry refers to. The names are empty until they are known.
pub(super) struct LoggedClient {
    pub user: Arc<str>,
    pub database: Arc<str>,
    pub application: String,
    pub address: Option<(IpAddr, u16)>,
}

impl LoggedClient {
    fn host(&self) -> String {
        self.address.map_or("[local]".into(), |(host, _)| host.to_string())
    }
}

pub(super) struct LogEntry<'a> {
    settings: &'a Settings,
    report: &'a Report,
    /// The statement text that the message's error position refers to. It may be empty.
    statement: &'a str,
    line_numbers: &'a LogLineCounters,
    process: ProcessInfo,
    at_us: i64,
}

/// Whether a severity is at or above a setting's level. For the log, LOG ranks between ERROR and FATAL.
pub(super) fn meets_log_level(severity: Severity, level: &str) -> bool {
    const SEVERITY_ORDER: [&str; 7] = ["info", "notice", "warning", "error", "log", "fatal", "panic"];
    let rank = |name: &str| SEVERITY_ORDER.iter().position(|known| known.eq_ignore_ascii_case(name));
    rank(severity.as_str()) >= rank(level)
}

/// Returns the offset of `log_timezone` from UTC in seconds at a given time, and its abbreviation.
pub(super) fn log_timezone_at(settings: &Settings, at_us: i64) -> (i32, String) {
    let zone = zone_by_name(settings.text(Parameter::LogTimezone));
    let unix_s = (at_us + POSTGRES_EPOCH_UNIX_US).div_euclid(SECOND_US);
    zone.map_or((0, "GMT".into()), |zone| zone.offset_and_abbreviation(unix_s))
}

/// Formats a time in `log_timezone` with a `strftime` pattern. A pattern with an unknown escape is returned unchanged.
pub(super) fn format_time(settings: &Settings, at_us: i64, pattern: &str) -> String {
    let (offset_s, abbreviation) = log_timezone_at(settings, at_us);
    let time =
        DateTime::from_timestamp_micros(at_us + POSTGRES_EPOCH_UNIX_US).zip(FixedOffset::east_opt(offset_s));
    let (named, mut text) = (pattern.replace("%Z", &abbreviation), String::new());
    match time.map(|(time, offset)| write!(text, "{}", time.with_timezone(&offset).format(&named))) {
        Some(Ok(())) => text,
        _ => pattern.to_string(),
    }
}

fn plain<'t>(value: Option<impl ToString>) -> Option<Piece<'t>> {
    value.map(|value| Piece::Plain(value.to_string().into()))
}

/// Converts a byte offset in a text to a 1-based character position.
fn character_position(text: &str, byte: Option<usize>) -> Option<usize> {
    text.get(..byte?).map(|before| before.chars().count() + 1)
}

impl<'a> LogEntry<'a> {
    /// Creates an entry, or returns `None` if `log_min_messages` suppresses the report.
    pub(super) fn new(
        settings: &'a Settings,
        report: &'a PgError,
        statement: &'a str,
        line_numbers: &'a LogLineCounters,
        origin: impl FnOnce() -> ProcessInfo,
    ) -> Option<Self> {
        let report = report.fields();
        meets_log_level(report.severity, settings.text(Parameter::LogMinMessages)).then(|| LogEntry {
            settings,
            report,
            statement,
            line_numbers,
            process: origin(),
            at_us: timestamp::now_us(),
        })
    }

    /// Writes the entry to each destination. If it cannot be written to a file, it goes to standard error as text.
    pub(super) fn write(&self) {
        let is_written = match self.settings.bool(Parameter::LoggingCollector) {
            true => self.write_to_files(),
            false => self.settings.text(Parameter::LogDestination).is_empty(),
        };
        if !is_written {
            // A failure to write the log must not fail the statement.
            let _written = write_pieces(std::io::stderr().lock(), &self.format_text());
        }
    }

    /// Writes the entry to the log files, and returns whether every write succeeded.
    pub(super) fn write_to_files(&self) -> bool {
        let number = self.line_numbers.structured_entries.fetch_add(1, Ordering::Relaxed) + 1;
        let mut is_written = true;
        for format in Format::ALL.into_iter().filter(|format| format.is_enabled(self.settings)) {
            let pieces = match format {
                Format::Text => self.format_text(),
                Format::Csv => self.format_csv(number),
                Format::Json => self.format_json(number),
            };
            is_written &= files::append_to_log_file(format, &pieces);
        }
        is_written
    }

    fn format_text(&self) -> Vec<Piece<'_>> {
        let report = self.report;
        let mut out = Vec::new();
        let mut line = |label: &str, text| {
            let number = self.line_numbers.text_lines.fetch_add(1, Ordering::Relaxed) + 1;
            out.push(Piece::Indented(format!("{}{label}:  ", self.format_line_prefix(number)).into()));
            out.extend::<Vec<_>>(text);
            out.push(Piece::Plain("\n".into()));
        };
        let state = if self.is_verbose() { format!("{}: ", report.code) } else { String::new() };
        let position = self.position().or(self.internal_position());
        let position = position.map_or(String::new(), |at| format!(" at character {at}"));
        let message = Piece::Indented(report.message.as_str().into());
        line(
            report.severity.as_str(),
            vec![Piece::Plain(state.into()), message, Piece::Plain(position.into())],
        );
        if self.settings.text(Parameter::LogErrorVerbosity) != "terse" {
            let more = [
                ("DETAIL", report.detail.as_deref()),
                ("HINT", report.hint.as_deref()),
                ("QUERY", self.internal_query()),
                ("CONTEXT", report.context.as_deref()),
            ];
            for (label, text) in more {
                text.into_iter().for_each(|text| line(label, vec![Piece::Indented(text.into())]));
            }
        }
        self.location()
            .into_iter()
            .for_each(|location| line("LOCATION", vec![Piece::Plain(location.into())]));
        self.statement_to_log()
            .into_iter()
            .for_each(|statement| line("STATEMENT", vec![Piece::Indented(statement.into())]));
        out
    }

    fn format_line_prefix(&self, number: u64) -> String {
        let (mut out, mut rest) = (String::new(), self.settings.text(Parameter::LogLinePrefix));
        while let Some((plain, escape)) = rest.split_once('%') {
            let behind = escape.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit());
            let padding: i16 = escape[..escape.len() - behind.len()].parse().unwrap_or(0);
            let mut letters = behind.chars();
            let letter = letters.next();
            out += plain;
            if letter == Some('q') && self.process.client.is_none() {
                return out;
            }
            let text =
                letter.and_then(|letter| self.expand_prefix_escape(letter, number)).unwrap_or_default();
            let width = usize::from(padding.unsigned_abs());
            out += &if padding < 0 { format!("{text:<width$}") } else { format!("{text:>width$}") };
            rest = letters.as_str();
        }
        out + rest
    }

    fn expand_prefix_escape(&self, letter: char, number: u64) -> Option<String> {
        let (origin, client) = (&self.process, self.process.client.as_ref());
        let name = |name: &str| if name.is_empty() { "[unknown]" } else { name }.to_string();
        Some(match letter {
            'a' => name(&client?.application),
            'u' => name(&client?.user),
            'd' => name(&client?.database),
            'h' => client?.host(),
            'r' => client?.address.map_or("[local]".into(), |(host, port)| format!("{host}({port})")),
            'b' => origin.backend_type.into(),
            'p' => origin.pid.to_string(),
            't' => self.format_timestamp(self.at_us, TIME_FORMAT_SECONDS),
            'm' => self.format_timestamp(self.at_us, TIME_FORMAT_MILLISECONDS),
            's' => self.format_timestamp(origin.started_us, TIME_FORMAT_SECONDS),
            'n' => format!("{:.3}", (self.at_us + POSTGRES_EPOCH_UNIX_US) as f64 / SECOND_US as f64),
            'c' => self.session_id(),
            'e' => self.report.code.to_string(),
            'l' => number.to_string(),
            'i' => self.command_tag()?,
            'v' => self.virtual_xid()?,
            'x' => origin.xid.to_string(),
            'Q' => self.query_id().to_string(),
            '%' => "%".into(),
            _ => return None,
        })
    }

    /// Formats the entry as CSV, with PostgreSQL's 26 columns.
    fn format_csv(&self, number: u64) -> Vec<Piece<'_>> {
        fn quoted<'t>(text: Option<impl Into<Cow<'t, str>>>) -> Option<Piece<'t>> {
            text.map(|text| Piece::CsvString(text.into()))
        }
        let (report, origin, client) = (self.report, &self.process, self.process.client.as_ref());
        let peer = client
            .map(|client| client.address.map_or(client.host(), |(host, port)| format!("{host}:{port}")));
        let columns = [
            plain(Some(self.format_timestamp(self.at_us, TIME_FORMAT_MILLISECONDS))),
            quoted(self.user()),
            quoted(self.database()),
            plain(Some(origin.pid)),
            quoted(peer),
            plain(Some(self.session_id())),
            plain(Some(number)),
            quoted(self.command_tag()),
            plain(Some(self.format_timestamp(origin.started_us, TIME_FORMAT_SECONDS))),
            plain(self.virtual_xid()),
            plain(Some(origin.xid)),
            plain(Some(report.severity.as_str())),
            plain(Some(report.code)),
            quoted(Some(&report.message)),
            quoted(report.detail.as_deref()),
            quoted(report.hint.as_deref()),
            quoted(self.internal_query()),
            plain(self.internal_position()),
            quoted(report.context.as_deref()),
            quoted(self.statement_to_log()),
            plain(self.statement_to_log().and(self.position())),
            quoted(self.location()),
            quoted(Some(client.map_or("", |client| &client.application))),
            quoted(Some(origin.backend_type)),
            // There are no parallel workers, so `leader_pid` is always empty.
            None,
        ];
        let pieces = columns.into_iter().flat_map(|column| [column, Some(Piece::Plain(",".into()))]);
        pieces.chain([plain(Some(self.query_id())), plain(Some('\n'))]).flatten().collect()
    }

    /// Formats the entry as JSON. It uses PostgreSQL's keys in PostgreSQL's order, because tools recognize the format
    /// by them. Keys without a value are omitted.
    fn format_json(&self, number: u64) -> Vec<Piece<'_>> {
        fn quoted<'t>(text: Option<impl Into<Cow<'t, str>>>) -> Option<Piece<'t>> {
            text.map(|text| Piece::JsonString(text.into()))
        }
        let (report, origin, client) = (self.report, &self.process, self.process.client.as_ref());
        let source = self.is_verbose().then_some(&report.source);
        let fields = [
            ("timestamp", quoted(Some(self.format_timestamp(self.at_us, TIME_FORMAT_MILLISECONDS)))),
            ("user", quoted(self.user())),
            ("dbname", quoted(self.database())),
            ("pid", plain(Some(origin.pid))),
            ("remote_host", quoted(client.map(LoggedClient::host))),
            ("remote_port", plain(client.and_then(|client| client.address).map(|(_, port)| port))),
            ("session_id", quoted(Some(self.session_id()))),
            ("line_num", plain(Some(number))),
            ("ps", quoted(self.command_tag())),
            ("session_start", quoted(Some(self.format_timestamp(origin.started_us, TIME_FORMAT_SECONDS)))),
            ("vxid", quoted(self.virtual_xid())),
            ("txid", plain(Some(origin.xid))),
            ("error_severity", quoted(Some(report.severity.as_str()))),
            (
                "state_code",
                quoted((report.code != code::SUCCESSFUL_COMPLETION).then(|| report.code.as_str())),
            ),
            ("message", quoted(Some(&report.message))),
            ("detail", quoted(report.detail.as_deref())),
            ("hint", quoted(report.hint.as_deref())),
            ("internal_query", quoted(self.internal_query())),
            ("internal_position", plain(self.internal_position())),
            ("context", quoted(report.context.as_deref())),
            ("statement", quoted(self.statement_to_log())),
            ("cursor_position", plain(self.statement_to_log().and(self.position()))),
            ("func_name", quoted(source.map(|_| routine_of(report)))),
            ("file_name", quoted(source.map(|source| source.file()))),
            ("file_line_num", plain(source.map(|source| source.line()))),
            (
                "application_name",
                quoted(client.map(|client| &*client.application).filter(|name| !name.is_empty())),
            ),
            ("backend_type", quoted(Some(origin.backend_type))),
            ("query_id", plain(Some(self.query_id()))),
        ];
        let mut pieces = Vec::new();
        for (key, value) in fields.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            let before = if pieces.is_empty() { '{' } else { ',' };
            pieces.extend([Piece::Plain(format!("{before}\"{key}\":").into()), value]);
        }
        pieces.push(Piece::Plain("}\n".into()));
        pieces
    }

    fn format_timestamp(&self, at_us: i64, pattern: &str) -> String {
        format_time(self.settings, at_us, pattern)
    }

    fn user(&self) -> Option<&str> {
        self.process.client.as_ref().map(|client| &*client.user).filter(|name| !name.is_empty())
    }

    fn database(&self) -> Option<&str> {
        self.process.client.as_ref().map(|client| &*client.database).filter(|name| !name.is_empty())
    }

    fn session_id(&self) -> String {
        format!("{:x}.{:x}", (self.process.started_us + POSTGRES_EPOCH_UNIX_US) / SECOND_US, self.process.pid)
    }

    fn virtual_xid(&self) -> Option<String> {
        self.process.virtual_xid.map(|(backend, transaction)| format!("{backend}/{transaction}"))
    }

    fn is_verbose(&self) -> bool {
        self.settings.text(Parameter::LogErrorVerbosity) == "verbose"
    }

    fn location(&self) -> Option<String> {
        let source = &self.report.source;
        self.is_verbose().then(|| format!("{}, {}:{}", routine_of(self.report), source.file(), source.line()))
    }

    fn statement_to_log(&self) -> Option<&str> {
        let is_wanted =
            meets_log_level(self.report.severity, self.settings.text(Parameter::LogMinErrorStatement));
        (is_wanted && !self.statement.is_empty() && !self.report.hides_statement).then_some(self.statement)
    }

    fn position(&self) -> Option<usize> {
        character_position(self.statement, self.report.position)
    }

    fn internal_query(&self) -> Option<&str> {
        self.report.internal_query.as_ref().map(|(query, _)| query.as_str())
    }

    fn internal_position(&self) -> Option<usize> {
        self.report.internal_query.as_ref().and_then(|(query, at)| character_position(query, *at))
    }

    /// Returns the command tag that PostgreSQL shows in the process title. It is computed here, so that statements need
    /// not record it.
    fn command_tag(&self) -> Option<String> {
        let origin = &self.process;
        origin.client.as_ref()?;
        if let Some(phase) = origin.phase {
            return Some(phase.to_string());
        }
        let word =
            origin.running_statement.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
        let tag = match &*word {
            "SELECT" | "INSERT" | "UPDATE" | "DELETE" | "MERGE" => word,
            _ => {
                let statements = redoubt_sql::parse(&origin.running_statement).unwrap_or_default();
                statements.first().map_or(String::new(), |statement| statement.kind.command_tag())
            }
        };
        Some(if origin.is_waiting { tag + " waiting" } else { tag })
    }

    /// Returns the query ID, or 0 if there is none or only a truncated statement text is available.
    fn query_id(&self) -> i64 {
        let is_wanted = match self.settings.text(Parameter::ComputeQueryId) {
            "auto" => self.settings.preloads_library("pg_stat_statements"),
            other => other != "off",
        };
        let running = self.process.running_statement.as_str();
        let text =
            if running.len() + 4 > crate::activity::MAX_QUERY_TEXT_BYTES { self.statement } else { running };
        is_wanted.then(|| redoubt_extensions::query_id(text)).flatten().unwrap_or(0)
    }
}
