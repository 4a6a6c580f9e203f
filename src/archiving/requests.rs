//! A socket in the cluster's directory on which `redoubt` commands reach the archiver, whichever process is the writer:
//! a word on a line, and one JSON document in return. Whoever may write to the socket may ask.

use redoubt_archive::{Archiver, Request};
use redoubt_page::Lsn;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

const NAME: &str = "archiver";
const PATIENCE: Duration = Duration::from_secs(5);
/// Archive all that was written so far.
pub(crate) const FLUSH: &str = "flush";
/// Make a base backup.
pub(crate) const BASE: &str = "base";

/// Answers for as long as the process lives.
pub(super) fn serve(directory: &Path, archiver: Archiver) -> io::Result<()> {
    let _of_an_earlier_writer = fs::remove_file(directory.join(NAME));
    let listener = UnixListener::bind(directory.join(NAME))?;
    let thread = || std::thread::Builder::new().name("redoubt-backup".into());
    let accept = move || {
        for stream in listener.incoming().flatten() {
            let archiver = archiver.clone();
            let _unanswered = thread().spawn(move || answer(&stream, &archiver));
        }
    };
    thread().spawn(accept).map(drop)
}

/// Has the archiver of the cluster in this directory do something. Returns a position that can be restored then.
pub(crate) fn ask(directory: &Path, word: &str, limit: Option<Duration>) -> Result<Lsn, String> {
    let mut stream = UnixStream::connect(directory.join(NAME)).map_err(|error| {
        format!("no server with archive_mode=on answers in \"{}\": {error}", directory.display())
    })?;
    let mut exchange = || -> io::Result<Result<u64, String>> {
        stream.set_read_timeout(limit)?;
        writeln!(stream, "{word}")?;
        Ok(serde_json::from_reader(BufReader::new(&stream))?)
    };
    exchange().map_err(|error| format!("the archiver did not answer: {error}"))?.map(Lsn::new)
}

fn answer(stream: &UnixStream, archiver: &Archiver) -> io::Result<()> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut word = String::new();
    BufReader::new(stream.take(64)).read_line(&mut word)?;
    let request = match word.trim_end() {
        FLUSH => Request::Flush,
        BASE => Request::Base,
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    let answer = archiver.wait_for(request);
    Ok(serde_json::to_writer(stream, &answer.map(Lsn::get).map_err(|error| error.to_string()))?)
}
