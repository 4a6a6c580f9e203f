//! The control socket in a member's directory, on which the member reports its status as one JSON document per
//! connection. Anyone with access to the directory may query it.

use crate::datadir::requests;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SOCKET_NAME: &str = "control";
/// The read and write timeout on the socket.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the control socket until it is dropped.
pub(crate) struct ControlSocket {
    /// The socket's path and inode. The inode shows whether a newer writer has since put its own socket at that path.
    path_and_inode: Option<(PathBuf, u64)>,
}

impl ControlSocket {
    /// Starts serving the socket. If it cannot be created, for example because its path is too long, the member logs a
    /// warning and runs without it.
    pub(crate) fn serve<T: Serialize>(directory: &Path, describe: impl Fn() -> T + Send + 'static) -> Self {
        let path = directory.join(SOCKET_NAME);
        // Remove a socket left by a member that was killed.
        let _ = fs::remove_file(&path);
        let started = UnixListener::bind(&path).and_then(|listener| {
            let answer = move || {
                for stream in listener.incoming() {
                    // Ignore errors: the caller may have disconnected in the meantime.
                    let _ = stream.and_then(|stream| write_status(stream, &describe()));
                }
            };
            std::thread::Builder::new().name("redoubt-control".into()).spawn(answer)
        });
        match started {
            Ok(_) => Self { path_and_inode: inode(&path).map(|own| (path, own)) },
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "could not open the control socket: ctl status will not show this member");
                Self { path_and_inode: None }
            }
        }
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        if let Some((path, own)) = &self.path_and_inode
            && inode(path) == Some(*own)
        {
            let _ = fs::remove_file(path);
        }
    }
}

fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.ino())
}

fn write_status(mut stream: UnixStream, document: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(SOCKET_TIMEOUT))?;
    stream.write_all(&serde_json::to_vec(document)?)
}

/// Queries the status of the member in `directory`. Returns `None` if it is not running.
pub(crate) fn query_member_status<T: DeserializeOwned>(directory: &Path) -> Option<T> {
    let mut stream = requests::connect_to(&directory.join(SOCKET_NAME)).ok()?;
    stream.set_read_timeout(Some(SOCKET_TIMEOUT)).ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    serde_json::from_str(&text).ok()
}

/// Returns whether a member has a control socket, but does not report its status in time.
pub(crate) fn is_hung(directory: &Path) -> bool {
    let report = requests::connect_to(&directory.join(SOCKET_NAME)).and_then(|mut stream| {
        stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        stream.read_to_end(&mut Vec::new())
    });
    report.is_err_and(|error| requests::is_timeout(&error))
}

/// Returns whether a member is listening on its control socket, which it does once it is ready.
pub(crate) fn is_listening(directory: &Path) -> bool {
    requests::indicates_process_is_listening(requests::connect_to(&directory.join(SOCKET_NAME)))
}
