//! A proxy that triggers switchovers at random between its clients' requests. Clients must not be able to detect the
//! switchovers.
//!
//! The proxy waits until every session can be moved to the new writer: none is in a request or a transaction, and none
//! has mentioned temporary objects or a cursor WITH HOLD.

use crate::rng::SeededRng;
use crate::target::run_to_success;
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How long a failing switchover is retried. The previous writer has to rejoin as a reader first.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The codes of SSLRequest and GSSENCRequest.
const ENCRYPTION_REQUEST_CODES: [u32; 2] = [80_877_103, 80_877_104];
/// SQL fragments that may tie a session to its instance, so that a switchover cannot move it.
const SESSION_PINNING_KEYWORDS: [&[u8]; 2] = [b"TEMP ", b"WITH HOLD"];

/// The proxy that triggers switchovers. It accepts clients until it is dropped.
pub struct SwitchoverProxy {
    /// The port that clients connect to.
    pub port: u16,
    shared: Arc<SharedProxyState>,
}

struct SharedProxyState {
    binary: PathBuf,
    cluster_dir: PathBuf,
    server_port: u16,
    /// The mean number of requests between two switchovers.
    mean_request_interval: usize,
    is_closed: AtomicBool,
    /// The shared state. Its lock is held during a switchover, so that no request is forwarded.
    state: Mutex<SwitchoverState>,
}

struct SwitchoverState {
    rng: SeededRng,
    /// The number of requests until the next switchover is due.
    requests_until_switchover: usize,
    sessions: BTreeMap<usize, Session>,
    /// The number of switchovers so far, or the error of one that failed.
    switchover_count_or_error: Result<usize, String>,
}

#[derive(Default)]
struct Session {
    /// The number of ReadyForQuery messages that the server has yet to send.
    pending_requests: usize,
    /// Whether the client has sent extended-protocol messages that are not yet followed by a Sync.
    is_mid_request: bool,
    is_in_transaction: bool,
    is_pinned_to_instance: bool,
}

impl SwitchoverProxy {
    /// Starts the proxy for the cluster in `directory`, which must have a reader. It switches over about once in
    /// `interval` requests.
    pub(crate) fn start(
        binary: PathBuf,
        cluster_dir: PathBuf,
        server_port: u16,
        seed: u64,
        interval: usize,
    ) -> io::Result<SwitchoverProxy> {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let (port, mean_request_interval, mut rng) =
            (listener.local_addr()?.port(), interval.max(1), SeededRng::new(seed));
        let state = SwitchoverState {
            requests_until_switchover: rng.next_below(2 * mean_request_interval),
            rng,
            sessions: BTreeMap::new(),
            switchover_count_or_error: Ok(0),
        };
        let (is_closed, state) = (AtomicBool::new(false), Mutex::new(state));
        let shared = Arc::new(SharedProxyState {
            binary,
            cluster_dir,
            server_port,
            mean_request_interval,
            is_closed,
            state,
        });
        let accepting = shared.clone();
        std::thread::spawn(move || {
            let clients =
                listener.incoming().flatten().take_while(|_| !accepting.is_closed.load(Ordering::SeqCst));
            for (number, client) in clients.enumerate() {
                let shared = accepting.clone();
                // The client sees its connection closed if this fails.
                std::thread::spawn(move || shared.serve_connection(number, &client));
            }
        });
        Ok(SwitchoverProxy { port, shared })
    }

    /// Returns the number of switchovers so far.
    ///
    /// # Errors
    /// Returns the output of `ctl failover` if a switchover failed.
    pub fn switchover_count(&self) -> Result<usize, String> {
        self.shared.lock_state().switchover_count_or_error.clone()
    }
}

impl Drop for SwitchoverProxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        let _wakes_the_listener = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl SharedProxyState {
    fn lock_state(&self) -> MutexGuard<'_, SwitchoverState> {
        self.state.lock().expect("no panic")
    }

    fn serve_connection(&self, number: usize, mut client: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let startup = loop {
            let packet = read_frame(&mut client, 0)?;
            if !ENCRYPTION_REQUEST_CODES.iter().any(|code| packet[4..] == code.to_be_bytes()) {
                break packet;
            }
            client.write_all(b"N")?;
        };
        let server = TcpStream::connect(("127.0.0.1", self.server_port))?;
        server.set_nodelay(true)?;
        self.lock_state().sessions.insert(number, Session { pending_requests: 1, ..Session::default() });
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let _closed = (&server)
                    .write_all(&startup)
                    .and_then(|()| relay(client, &server, |message| self.before_request(number, message)));
                let _closed = server.shutdown(Shutdown::Write);
            });
            let _closed = relay(&server, client, |message| self.track_response(number, message));
            self.lock_state().sessions.remove(&number);
            client.shutdown(Shutdown::Both)
        })
    }

    fn before_request(&self, number: usize, message: &[u8]) {
        let (mut state, kind) = (self.lock_state(), message[0]);
        if state.requests_until_switchover == 0
            && kind != b'X'
            && state.sessions.values().all(Session::can_hand_over)
        {
            state.switchover_count_or_error = state
                .switchover_count_or_error
                .clone()
                .and_then(|count| self.switch_over().map(|()| count + 1));
            state.requests_until_switchover = state.rng.next_below(2 * self.mean_request_interval);
        }
        let ends_request = matches!(kind, b'Q' | b'S' | b'F');
        state.requests_until_switchover =
            state.requests_until_switchover.saturating_sub(usize::from(ends_request));
        let Some(session) = state.sessions.get_mut(&number) else { return };
        session.pending_requests += usize::from(ends_request);
        // COPY data belongs to the request that started the COPY.
        if !matches!(kind, b'd' | b'c' | b'f') {
            session.is_mid_request = !ends_request;
        }
        session.is_pinned_to_instance |= matches!(kind, b'Q' | b'P')
            && SESSION_PINNING_KEYWORDS
                .iter()
                .any(|tie| message.windows(tie.len()).any(|text| text.eq_ignore_ascii_case(tie)));
    }

    fn track_response(&self, number: usize, message: &[u8]) {
        if let [b'Z', .., status] = message
            && let Some(session) = self.lock_state().sessions.get_mut(&number)
        {
            session.pending_requests = session.pending_requests.saturating_sub(1);
            session.is_in_transaction = *status != b'I';
        }
    }

    fn switch_over(&self) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let outcome = run_to_success(
                Command::new(&self.binary).args(["ctl", "failover", "-D"]).arg(&self.cluster_dir),
            );
            if outcome.is_ok() || begun.elapsed() > RETRY_TIMEOUT {
                return outcome;
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }
}

impl Session {
    fn can_hand_over(&self) -> bool {
        self.pending_requests == 0
            && !self.is_mid_request
            && !self.is_in_transaction
            && !self.is_pinned_to_instance
    }
}

/// Forwards messages until either side closes. `inspect` is called on each one first.
fn relay(from: &TcpStream, to: &TcpStream, inspect: impl Fn(&[u8])) -> io::Result<()> {
    let (mut from, mut to) = (BufReader::new(from), BufWriter::new(to));
    loop {
        let message = read_frame(&mut from, 1)?;
        inspect(&message);
        to.write_all(&message)?;
        // Before a Sync, the server sends its output in full buffers, which may end in the middle of a message.
        if !has_complete_message(from.buffer()) {
            to.flush()?;
        }
    }
}

fn has_complete_message(bytes: &[u8]) -> bool {
    matches!(*bytes, [_, a, b, c, d, ..] if bytes.len() > u32::from_be_bytes([a, b, c, d]) as usize)
}

/// Reads a message, or a startup packet, which has no type byte.
fn read_frame(from: &mut impl Read, type_bytes: usize) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; type_bytes + 4];
    from.read_exact(&mut frame)?;
    let length = u32::from_be_bytes(frame[type_bytes..].try_into().expect("four bytes")) as usize;
    frame.resize(type_bytes + length.max(4), 0);
    from.read_exact(&mut frame[type_bytes + 4..])?;
    Ok(frame)
}
