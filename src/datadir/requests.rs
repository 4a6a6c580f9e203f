//! Sockets in a cluster's directory on which `redoubt` commands have a running process do something: a line of JSON, and one in
//! return. Only the directory's user may ask.

use crate::error::{Error, Failure, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(5);
const MAX_REQUEST_BYTES: u64 = 1 << 20;

/// One end of a connection.
pub(crate) struct Call(UnixStream);

/// Gives each request to `handle`, on a thread of its own, for as long as the process lives.
pub(crate) fn serve<R: DeserializeOwned>(
    directory: &Path,
    name: &str,
    handle: impl Fn(R, Call) + Clone + Send + 'static,
) -> io::Result<()> {
    let _of_an_earlier_process = fs::remove_file(directory.join(name));
    let listener = at_short_path(directory, name, UnixListener::bind)?;
    fs::set_permissions(directory.join(name), fs::Permissions::from_mode(0o600))?;

    let accept = move || {
        for call in listener.incoming().flatten().map(Call) {
            let handle = handle.clone();
            crate::program::spawn_or_run("redoubt-request", move || {
                if let Ok(request) = call.read(Some(PATIENCE), MAX_REQUEST_BYTES) {
                    handle(request, call);
                }
            });
        }
    };
    std::thread::Builder::new().name("redoubt-request".into()).spawn(accept).map(drop)
}

/// Connects to a socket in a directory.
pub(crate) fn connect(directory: &Path, name: &str) -> io::Result<UnixStream> {
    at_short_path(directory, name, UnixStream::connect)
}

impl From<UnixStream> for Call {
    fn from(stream: UnixStream) -> Self {
        Self(stream)
    }
}

impl Call {
    pub(crate) fn to(directory: &Path, name: &str) -> io::Result<Self> {
        connect(directory, name).map(Self)
    }

    pub(crate) fn ask<A: DeserializeOwned>(
        self,
        request: &impl Serialize,
        limit: Option<Duration>,
    ) -> Result<A> {
        let answer: io::Result<Result<A, Failure>> =
            self.write(request).and_then(|()| self.read(limit, u64::MAX));
        answer
            .map_err(|error| Error::Unavailable(format!("the server did not answer: {error}")))?
            .map_err(Error::from)
    }

    pub(crate) fn answer(self, answer: Result<impl Serialize>) {
        let _caller_has_gone = self.try_answer(answer);
    }

    /// Fails if the caller has gone.
    pub(crate) fn try_answer(self, answer: Result<impl Serialize>) -> io::Result<()> {
        self.write(&answer.map_err(Failure::from))
    }

    pub(crate) fn refuse(self, reason: Error) {
        self.answer(Err::<(), _>(reason));
    }

    fn write(&self, message: &impl Serialize) -> io::Result<()> {
        (&self.0).write_all((serde_json::to_string(message)? + "\n").as_bytes())
    }

    fn read<T: DeserializeOwned>(&self, limit: Option<Duration>, max_bytes: u64) -> io::Result<T> {
        self.0.set_read_timeout(limit)?;
        let mut line = String::new();
        BufReader::new((&self.0).take(max_bytes)).read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

/// A socket's path has at most 107 bytes; by way of its open directory it is short.
fn at_short_path<T>(directory: &Path, name: &str, act: fn(String) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    act(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))
}
