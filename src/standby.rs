//! A standby: a restore that never ends, for another region. It is a clone without a volume, whose origin follows the primary's
//! archive. One process serves reads from that. A promotion makes the volume, and starts the directory as any other.

mod following;
mod serving;

use crate::directory::{self, Mode};
use crate::requests::{self, Call};
use crate::server::Front;
use crate::{Start, cloning, owner, restore, signals};
use following::{End, Following};
use redoubt_archive::{Archive, Location, Mirror, Origin, Plan};
use redoubt_io::DirectoryLock;
use redoubt_page::PageId;
use redoubt_session::settings::{Parameter, Settings};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Makes a directory a standby's, and says which archive it follows. It is not PostgreSQL's `standby.signal`, which
/// people make by hand: a promotion replaces whatever volume it finds.
const PRIMARY_FILE: &str = "primary_archive";
const SOCKET: &str = "standby";

#[derive(Serialize, Deserialize)]
enum Request {
    Status,
    Promote { allow_data_loss: bool },
}

/// Arguments of `redoubt ctl promote`.
#[derive(clap::Args)]
pub(crate) struct PromoteArguments {
    /// The standby's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Promotes with what has arrived, although the primary was not stopped cleanly or its archive is away.
    #[arg(long)]
    allow_data_loss: bool,
    /// One JSON document instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn is_one(dir: &Path) -> bool {
    dir.join(PRIMARY_FILE).exists()
}

/// Fills an empty directory, and says of which moment it is.
pub(crate) fn make(archive: &Archive, plan: &Plan, dir: &Path, _: Mode) -> Result<String, Box<dyn Error>> {
    let origin = cloning::begin(archive, plan, dir)?;
    directory::write_durably(&dir.join(PRIMARY_FILE), &format!("{}\n", archive.location().absolute()))?;
    Ok(format!("the standby begins at {}", restore::moment(origin.lsn(), origin.last_commit())))
}

/// What a running standby says of itself.
pub(crate) fn status(dir: &Path) -> Result<Value, String> {
    ask(dir, &Request::Status)
}

/// The same for people.
pub(crate) fn table(said: &Value) -> String {
    let line = |(label, key): (&str, &str)| match &said[key] {
        Value::Null => String::new(),
        Value::String(text) => format!("{label:<12} {text}\n"),
        number => format!("{label:<12} {number}\n"),
    };
    let who = [("standby", "pid"), ("port", "port"), ("follows", "archive"), ("failing", "error")];
    let how_far = [
        ("received", "received_lsn"),
        ("replayed", "lsn"),
        ("last commit", "last_commit"),
        ("lag ms", "lag_ms"),
    ];
    who.into_iter().chain(how_far).map(line).collect()
}

/// `redoubt ctl promote`. Returns what the user is told, once there is a writer.
pub(crate) fn promote(arguments: &PromoteArguments) -> Result<String, String> {
    let report = ask(&arguments.directory, &Request::Promote { allow_data_loss: arguments.allow_data_loss })?;
    owner::wait_for_writer(&arguments.directory, report["pid"].as_u64().unwrap_or(0) as u32)?;
    Ok(if arguments.json {
        format!("{report:#}\n")
    } else {
        format!("{}\n", report["message"].as_str().unwrap_or(""))
    })
}

fn ask(dir: &Path, request: &Request) -> Result<Value, String> {
    let call =
        Call::to(dir, SOCKET).map_err(|_| format!("no standby is running in \"{}\"", dir.display()))?;
    call.ask(request, None)
}

/// Follows and serves until it is told to stop, or is promoted.
pub(crate) fn run(start: &Start) -> Result<(), Box<dyn Error>> {
    let (dir, mode) = (&start.directory, if start.processes { Mode::Processes } else { Mode::Embedded });
    // One without a name would refuse the settings that are for the router that it will have.
    let name = if start.processes { "instance-1" } else { "" };
    let front = Front::bind(start, &directory::examine(dir, mode)?, name, 0)?;
    let (settings, folder) = (front.settings.clone(), dir.join(cloning::ORIGIN));
    let source = fs::read_to_string(dir.join(PRIMARY_FILE))?;
    let source =
        Location::parse(source.trim_end(), dir).map_err(|error| format!("{PRIMARY_FILE}: {error}"))?;
    let _lock = DirectoryLock::acquire(&folder)?;
    directory::upgrade(dir)?;
    let origin = Arc::new(Origin::open(&folder)?);
    let mirror = Mirror::open(origin.clone(), source.clone())?;
    let following = Following::start(origin, mirror, source, settings.int(Parameter::Port) as u16)?;
    let asked = following.clone();
    requests::serve(dir, SOCKET, move |request, call| match request {
        Request::Status => call.answer(Ok(asked.describe())),
        Request::Promote { allow_data_loss } => asked.begin_promotion(allow_data_loss, Some(call)),
    })?;
    following.catch_up_until_whole()?;
    let (server, replay) = serving::assemble(front, start, &following)?;
    server.run(Arc::default(), None, async {
        signals::told_to_stop(false).await;
        following.finish(End::Stop);
    });
    replay.join().map_err(|_| "replay has panicked")??;
    let _absent = fs::remove_file(dir.join(SOCKET));
    match following.take_end() {
        End::Stop => return Ok(following.origin.save()?),
        End::Restart => following.origin.save()?,
        End::Promote { is_complete, call } => {
            let report = become_primary(&following, is_complete, dir, mode, &settings)
                .map_err(|error| error.to_string());
            if let Err(error) = &report {
                tracing::error!(error, "the promotion has failed");
            }
            call.into_iter().for_each(|call| call.answer(report.clone()));
        }
    }
    Ok(owner::start_again()?)
}

/// The directory is a standby's until the last step.
fn become_primary(
    following: &Following,
    is_complete: bool,
    dir: &Path,
    mode: Mode,
    settings: &Settings,
) -> Result<Value, Box<dyn Error>> {
    let origin = &following.origin;
    following.catch_up()?;
    restore::check(&origin.manifest(), &origin.page(PageId::new(0))?)?;
    origin.save()?;
    // Left by an attempt that did not finish.
    if directory::volume_dir(dir).exists() {
        fs::remove_dir_all(directory::volume_dir(dir))?;
    }
    cloning::make_volume(origin, dir, mode, settings)?;
    cloning::wish_detached(dir)?;
    fs::remove_file(dir.join(PRIMARY_FILE))?;
    File::open(dir)?.sync_all()?;
    let verdict = if is_complete { "nothing is lost" } else { "later commits of the old primary are lost" };
    let message = format!("promoted at {}; {verdict}", restore::moment(origin.lsn(), origin.last_commit()));
    tracing::info!("{message}");
    let mut report = cloning::describe(origin);
    report["complete"] = is_complete.into();
    report["message"] = message.into();
    report["pid"] = std::process::id().into();
    Ok(report)
}
