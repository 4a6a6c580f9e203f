//! `make growth`: times everyday jobs at their usual size and at ten times that size, and the catalog queries that
//! tools send, against PostgreSQL. `conformance/growth/README.md` describes the options and the format of the jobs.

mod memory;
mod unrelated_objects;

use redoubt_conformance::raw_client::{RawClient, encode_startup};
use redoubt_conformance::{
    Suite, TestServer, copy_suite_for_postgres_user, redoubt_binary, scratch_dir, unused_port,
};
use std::net::TcpStream;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const JOBS_SQL: &str = include_str!("../../../growth/jobs.sql");
const INTROSPECTION_SQL: &str = include_str!("../../../growth/introspection.sql");

/// The maximum ratio of Redoubt's run time to PostgreSQL's, for a job at ten times its usual size.
const MAX_JOB_TIME_RATIO: f64 = 3.0;
const MAX_INTROSPECTION_TIME_RATIO: f64 = 2.0;
/// The number of runs of a catalog query, of which the fastest counts. A benchmark job also gets up to this many runs,
/// but only if its first run is too slow.
const MAX_TIMING_RUNS: usize = 3;

struct Options {
    name_filter: String,
    scale: f64,
    time_limit_s: f64,
    /// If set, only the jobs whose size is a row count are run, with this many rows and under a memory limit.
    row_count: Option<u64>,
    /// The ports of PostgreSQL and Redoubt, in that order, if the servers are already running.
    running_server_ports: Option<[u16; 2]>,
}

impl Options {
    fn is_selected(&self, job: &Job) -> bool {
        self.name_filter.split(',').any(|word| job.name.contains(word))
    }

    fn scaled_job_size(&self, job: &Job) -> u64 {
        (job.base_input_size * self.scale).ceil() as u64
    }
}

#[derive(Default)]
struct Job {
    name: &'static str,
    base_input_size: f64,
    set_up: Vec<String>,
    /// The statements that run after the set-up and are timed. For a job from `others.sql`, this field holds the
    /// clean-up statements instead.
    timed_statements: Vec<String>,
}

/// The elapsed seconds and the sorted result rows, or an error message.
type TimedQueryResult = Result<(f64, Vec<String>), String>;

fn main() -> ExitCode {
    match parse_options().and_then(|options| run(&options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("growth: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse_options() -> Result<Options, String> {
    let mut options = Options {
        name_filter: String::new(),
        scale: 1.0,
        time_limit_s: 30.0,
        row_count: None,
        running_server_ports: None,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(option) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{option} wants a value"))?;
        let wrong = || format!("{value} is not a value of {option}");
        match option.as_str() {
            "--only" => options.name_filter = value,
            "--scale" => options.scale = value.parse().map_err(|_| wrong())?,
            "--limit-s" => options.time_limit_s = value.parse().map_err(|_| wrong())?,
            "--rows" => options.row_count = Some(value.parse().map_err(|_| wrong())?),
            "--ports" => {
                let ports = value.split_once(',').and_then(|(a, b)| Some([a.parse().ok()?, b.parse().ok()?]));
                options.running_server_ports = Some(ports.ok_or_else(wrong)?);
            }
            _ => return Err(format!("{option} is not an option")),
        }
    }
    Ok(options)
}

fn parse_jobs(text: &'static str) -> Vec<Job> {
    let job = |text: &'static str| {
        let mut lines = text.lines().filter(|line| !line.is_empty());
        let head = lines.next().unwrap_or_default();
        let (name, n) = head.split_once(", n = ").unwrap_or((head, "0"));
        let mut job = Job { name, base_input_size: n.parse().expect("n is a number"), ..Job::default() };
        for line in lines {
            match job.timed_statements.last_mut() {
                _ if matches!(line, "-- timed" | "-- clean up") => {
                    job.set_up = std::mem::take(&mut job.timed_statements)
                }
                Some(statement) if line.starts_with(' ') => statement.push_str(line),
                _ => job.timed_statements.push(line.into()),
            }
        }
        job
    };
    text.split("-- job: ").skip(1).map(job).collect()
}

fn run(options: &Options) -> Result<bool, String> {
    if let Some(ports) = options.running_server_ports {
        return compare_with_postgres(options, ports);
    }
    let suite = Suite::fetch()?;
    let home = scratch_dir("growth");
    let mut theirs = TestServer::postgres(
        &copy_suite_for_postgres_user(&suite, &home)?,
        &[],
        home.join("postgresql"),
        unused_port(),
    );
    let mut ours = TestServer::redoubt(&suite, redoubt_binary(), home.join("redoubt"), unused_port());
    theirs.fsync = true;
    ours.settings = match options.row_count {
        Some(_) => memory::LOW_MEMORY_SETTINGS,
        None => &["redoubt.verify_plans=off", "max_connections=300"],
    };
    theirs.start_fresh()?;
    ours.start_fresh()?;
    compare_with_postgres(options, [theirs.port, ours.port])
}

fn compare_with_postgres(options: &Options, ports: [u16; 2]) -> Result<bool, String> {
    if let Some(rows) = options.row_count {
        return Ok(print_summary(&memory::run_jobs_exceeding_memory(options, ports[1], rows)));
    }
    let is_chosen = |job: &&Job| options.is_selected(job);
    let size = |job: &Job| options.scaled_job_size(job);
    let mut verdicts = Vec::new();
    println!(
        "{:48}{:>7}{:>20}{:>20}{:>16}  ratio",
        "times in ms, at n and 10 n", "n", "PostgreSQL", "Redoubt", "its peak in MB"
    );
    for job in parse_jobs(JOBS_SQL).iter().filter(is_chosen) {
        let time = |port, n| JobSession::new(port, job, n, options)?.time_statements(&job.timed_statements);
        let (sizes, mut peaks_mb) = ([size(job), 10 * size(job)], Vec::new());
        let mut outcomes = [
            sizes.map(|n| time(ports[0], n)),
            sizes.map(|n| memory::measure_peak_memory(ports[1], job, n, options, &mut peaks_mb)),
        ];
        if let [[_, Ok((theirs, _))], [_, Ok((ours, _))]] = &mut outcomes
            && *ours > *theirs * MAX_JOB_TIME_RATIO
        {
            println!(
                "{}: {:.1} the first time; both servers are timed twice more",
                job.name,
                *ours / *theirs
            );
            for _ in 1..MAX_TIMING_RUNS {
                *theirs = theirs.min(time(ports[0], 10 * size(job))?.0);
                *ours = ours.min(time(ports[1], 10 * size(job))?.0);
            }
        }
        verdicts.push(report_job(job, size(job), &outcomes, &peaks_mb, MAX_JOB_TIME_RATIO));
    }
    let questions = parse_jobs(INTROSPECTION_SQL);
    let (schema, questions) = questions.split_first().expect("the first job makes the tables");
    if questions.iter().any(|job| is_chosen(&job)) {
        let [theirs, ours] = ports.map(|port| JobSession::new(port, schema, size(schema), options));
        let mut databases = [theirs?, ours?];
        for job in questions.iter().filter(is_chosen) {
            let outcomes = databases.each_mut().map(|database| [database.best_time(&job.timed_statements)]);
            verdicts.push(report_job(job, size(schema), &outcomes, &[], MAX_INTROSPECTION_TIME_RATIO));
        }
    }
    verdicts.extend(unrelated_objects::check_slowdowns(options, ports[1])?);
    Ok(print_summary(&verdicts))
}

fn print_summary(verdicts: &[bool]) -> bool {
    let passed = verdicts.iter().filter(|passed| **passed).count();
    println!("{passed} of {} are within their bar", verdicts.len());
    passed == verdicts.len() && passed > 0
}

/// Prints a job's result line and returns whether the job passes.
fn report_job<const SIZES: usize>(
    job: &Job,
    n: u64,
    [theirs, ours]: &[[TimedQueryResult; SIZES]; 2],
    peaks_mb: &[f64],
    bar: f64,
) -> bool {
    let time = |outcome: &TimedQueryResult| match outcome {
        Ok((seconds, _)) => format!("{:10.1}", seconds * 1e3),
        Err(_) => format!("{:>10}", "-"),
    };
    let times = |outcomes: &[TimedQueryResult]| outcomes.iter().map(time).collect::<String>();
    let verdict = theirs.iter().zip(ours).try_fold(0.0, |_, pair| match pair {
        (Err(error), _) => Err(format!("PostgreSQL: {error}")),
        (_, Err(error)) => Err(format!("Redoubt: {error}")),
        (Ok((_, a)), Ok((_, b))) if a != b => {
            Err(format!("the rows differ: {:?}", a.iter().zip(b).find(|(a, b)| a != b)))
        }
        _ if peaks_mb.iter().any(|peak| *peak > memory::MAX_PEAK_MB) => {
            Err(format!("OVER {} MB", memory::MAX_PEAK_MB))
        }
        (Ok((theirs, _)), Ok((ours, _))) => Ok(ours / theirs),
    });
    let words = match &verdict {
        Ok(ratio) => format!("{ratio:.1}{}", if *ratio > bar { " OVER" } else { "" }),
        Err(error) => error.clone(),
    };
    let peaks = String::from_iter(peaks_mb.iter().map(|peak| format!("{peak:8.1}")));
    println!("{:48}{n:>7}{:>20}{:>20}{peaks:>16}  {words}", job.name, times(theirs), times(ours));
    verdict.is_ok_and(|ratio| ratio <= bar)
}

/// A session that runs one job in a newly created database.
struct JobSession {
    client: RawClient,
    port: u16,
    /// The idle sessions opened by `\open`.
    idle_sessions: Vec<RawClient>,
    job_size: u64,
    time_limit_s: f64,
}

impl JobSession {
    fn new(port: u16, job: &Job, job_size: u64, options: &Options) -> Result<JobSession, String> {
        let mut administrator = RawClient::open_session(port);
        query_summary(&mut administrator, "DROP DATABASE IF EXISTS redoubt_growth WITH (FORCE)")?;
        query_summary(&mut administrator, "CREATE DATABASE redoubt_growth")?;
        let mut client = connect(port, options.time_limit_s)?;
        query_summary(&mut client, &format!("SET statement_timeout = '{}s'", options.time_limit_s))?;
        let mut database = JobSession {
            client,
            port,
            idle_sessions: Vec::new(),
            job_size,
            time_limit_s: options.time_limit_s,
        };
        database.time_statements(&job.set_up).map_err(|error| format!("setting up: {error}"))?;
        Ok(database)
    }

    fn time_statements(&mut self, statements: &[String]) -> TimedQueryResult {
        let (mut seconds, mut rows) = (0.0, Vec::new());
        for statement in statements {
            let statement = statement.replace("{n}", &self.job_size.to_string());
            let texts = match statement.strip_suffix("\\gexec") {
                Some(generator) => query_summary(&mut self.client, generator)?,
                None => vec![statement],
            };
            for text in texts {
                let started = Instant::now();
                match text.as_str() {
                    "\\open" => self.idle_sessions.push(connect(self.port, self.time_limit_s)?),
                    "\\connect" => drop(connect(self.port, self.time_limit_s)?),
                    _ => rows.extend(query_summary(&mut self.client, &text)?),
                }
                seconds += started.elapsed().as_secs_f64();
                if seconds > self.time_limit_s {
                    return Err(format!("over {} s", self.time_limit_s));
                }
            }
        }
        rows.sort_unstable();
        Ok((seconds, rows))
    }

    fn best_time(&mut self, statements: &[String]) -> TimedQueryResult {
        let (mut best, rows) = self.time_statements(statements)?;
        for _ in 1..MAX_TIMING_RUNS {
            best = best.min(self.time_statements(statements)?.0);
        }
        Ok((best, rows))
    }
}

/// Opens a session whose read timeout is well above the time limit of a job.
fn connect(port: u16, limit_s: f64) -> Result<RawClient, String> {
    let open = || {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        let client = RawClient::from_stream(stream.try_clone()?);
        stream.set_read_timeout(Duration::try_from_secs_f64(2.0 * limit_s + 120.0).ok()).map(|()| client)
    };
    let mut client = open().map_err(|error: std::io::Error| format!("port {port}: {error}"))?;
    client.send_bytes(&encode_startup(b"user\0postgres\0database\0redoubt_growth\0\0"));
    let refusal = client.read_until_ready().into_iter().find(|message| message.kind == b'E');
    refusal.map_or(Ok(client), |message| Err(message.error_text()))
}

fn query_summary(client: &mut RawClient, text: &str) -> Result<Vec<String>, String> {
    let mut rows = Vec::new();
    for message in client.query(text) {
        match message.kind {
            b'E' => return Err(message.error_text()),
            b'Z' => return Ok(rows),
            b'D' => {
                let values: Vec<&[u8]> =
                    message.row_values().into_iter().map(|value| value.unwrap_or(b"NULL")).collect();
                rows.push(String::from_utf8_lossy(&values.join(&b'|')).into_owned());
            }
            _ => {}
        }
    }
    Err("the connection was closed".into())
}
