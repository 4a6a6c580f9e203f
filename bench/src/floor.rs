//! The floor: a server that only speaks PostgreSQL's protocol and flushes for commits. Its rate shows how much of a
//! transaction's time goes to the client, the sockets and the disk, which no server can save.
//!
//! One thread serves all connections. It holds back the response to a commit until no connection has input, and then
//! makes one durable write for all the commits that are waiting.

mod session;

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::fs::OFlags;
use session::Session;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::JoinHandle;

const BLOCK_BYTES: usize = 4096;
const LOG_BLOCKS: usize = 1024;
const MAX_EVENTS: usize = 1024;
/// The keys of epoll events. Any other key is an index into the connections.
const LISTENER_KEY: u64 = u64::MAX;
const STOP_KEY: u64 = u64::MAX - 1;

/// A running floor server, which stops on drop.
pub struct Floor {
    /// The port for clients, on 127.0.0.1.
    pub port: u16,
    stop: UnixStream,
    thread: Option<JoinHandle<()>>,
}

impl Floor {
    /// Starts the server on a thread of this process. Commits write to the file `log`.
    pub fn start(log: &Path) -> io::Result<Floor> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (port, (stop, stopped)) = (listener.local_addr()?.port(), UnixStream::pair()?);
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let server = EventLoop { epoll, listener, connections: Vec::new(), log: CommitLog::create(log)? };
        let thread = std::thread::Builder::new().name("floor".into()).spawn(move || {
            // An error closes all connections, so the client fails too.
            if let Err(error) = server.run(&stopped) {
                eprintln!("bench: the floor: {error}");
            }
        })?;
        Ok(Floor { port, stop, thread: Some(thread) })
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        let _already_stopped = self.stop.shutdown(std::net::Shutdown::Both);
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

struct EventLoop {
    epoll: OwnedFd,
    listener: TcpListener,
    connections: Vec<Option<(TcpStream, Session)>>,
    log: CommitLog,
}

impl EventLoop {
    /// Serves clients until `stopped` becomes readable.
    fn run(mut self, stopped: &UnixStream) -> io::Result<()> {
        self.watch(&self.listener, LISTENER_KEY)?;
        self.watch(stopped, STOP_KEY)?;
        let (mut events, mut committing) = (Vec::with_capacity(MAX_EVENTS), Vec::new());
        let mut input = [0; 8192];
        loop {
            let timeout = (!committing.is_empty()).then(Timespec::default);
            match epoll::wait(&self.epoll, spare_capacity(&mut events), timeout.as_ref()) {
                Ok(0) => {
                    self.log.flush()?;
                    committing.drain(..).for_each(|index| self.send(index));
                }
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in events.drain(..) {
                match event.data.u64() {
                    STOP_KEY => return Ok(()),
                    LISTENER_KEY => self.accept()?,
                    index => self.receive(index as usize, &mut input, &mut committing),
                }
            }
        }
    }

    fn watch(&self, socket: impl AsFd, key: u64) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, epoll::EventData::new_u64(key), epoll::EventFlags::IN)?)
    }

    fn accept(&mut self) -> io::Result<()> {
        let (socket, _) = self.listener.accept()?;
        socket.set_nodelay(true)?;
        let index = self.connections.iter().position(Option::is_none).unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        self.watch(&socket, index as u64)?;
        self.connections[index] = Some((socket, Session::default()));
        Ok(())
    }

    /// Reads once from a connection. Responds at once, or adds the connection to `committing`.
    fn receive(&mut self, index: usize, input: &mut [u8], committing: &mut Vec<usize>) {
        let Some((socket, session)) = &mut self.connections[index] else { return };
        let length = socket.read(input).unwrap_or(0);
        if length == 0 || session.receive(&input[..length]).is_none() {
            self.connections[index] = None;
        } else if session.needs_flush {
            committing.push(index);
        } else {
            self.send(index);
        }
    }

    /// Sends a connection's output. The socket is blocking, because pgbench reads every response before its next
    /// request.
    fn send(&mut self, index: usize) {
        let Some((socket, session)) = &mut self.connections[index] else { return };
        let sent = socket.write_all(&session.output);
        session.output.clear();
        session.needs_flush = false;
        if sent.is_err() {
            self.connections[index] = None;
        }
    }
}

/// A ring of blocks in a file. The file is filled in advance, so that a flush writes no metadata.
struct CommitLog {
    file: File,
    flush_count: usize,
}

impl CommitLog {
    fn create(path: &Path) -> io::Result<CommitLog> {
        std::fs::write(path, vec![0; LOG_BLOCKS * BLOCK_BYTES])?;
        File::open(path)?.sync_all()?;
        let open =
            |flags: OFlags| OpenOptions::new().write(true).custom_flags(flags.bits() as i32).open(path);
        // Some file systems have no direct I/O.
        let file = open(OFlags::DSYNC | OFlags::DIRECT).or_else(|_| open(OFlags::DSYNC))?;
        Ok(CommitLog { file, flush_count: 0 })
    }

    fn flush(&mut self) -> io::Result<()> {
        /// Direct I/O needs an aligned buffer.
        #[repr(align(4096))]
        struct Block([u8; BLOCK_BYTES]);
        static BLOCK: Block = Block([1; BLOCK_BYTES]);
        self.file.write_all_at(&BLOCK.0, (self.flush_count % LOG_BLOCKS * BLOCK_BYTES) as u64)?;
        self.flush_count += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::session::tests::{STARTUP, execute, parse};
    use super::*;

    #[test]
    fn only_commits_write_and_they_do_so_before_the_response() {
        let directory = redoubt_conformance::scratch_dir("floor");
        let log = directory.join("log");
        let floor = Floor::start(&log).unwrap();
        let written_blocks =
            || std::fs::read(&log).unwrap().chunks(BLOCK_BYTES).filter(|block| block[0] != 0).count();
        // The second connection reuses the slot of the first.
        for commits in 0..2 {
            let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, floor.port)).unwrap();
            socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
            let mut exchange = |request: &[u8]| {
                socket.write_all(request).unwrap();
                let mut response = Vec::new();
                while !response.ends_with(b"Z\0\0\0\x05I") {
                    let mut byte = [0];
                    socket.read_exact(&mut byte).unwrap();
                    response.extend(byte);
                }
            };
            exchange(STARTUP);
            exchange(&[parse("", "SELECT 1"), execute("")].concat());
            assert_eq!(written_blocks(), commits);
            exchange(&[parse("", "END;"), execute("")].concat());
            assert_eq!(written_blocks(), commits + 1);
        }
        drop(floor);
        std::fs::remove_dir_all(directory).unwrap();
    }
}
