//! A recording proxy between psql and a server. It forwards everything unchanged and records every exchange. If a
//! statement gets no response for longer than the limit, the proxy records a hang and closes both connections, so that
//! the client exits.

use crate::messages::{for_each_message, startup_length};
use crate::recording::{Exchange, ExchangeEnd};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How long to wait, at the end of a file's recording, for the connections of exited clients to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a silent connection is checked for a hang.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The recording proxy. It keeps listening until the process ends.
pub struct RecordingProxy {
    /// The port that clients connect to.
    pub port: u16,
    shared: Arc<SharedProxyState>,
}

struct SharedProxyState {
    upstream_port: u16,
    hang_timeout: Duration,
    log: Mutex<ExchangeLog>,
    connection_closed: Condvar,
}

#[derive(Default)]
struct ExchangeLog {
    exchanges: Vec<Exchange>,
    open_connections: usize,
}

/// The state of one proxied connection, shared by the forwarding of requests and of responses.
struct Connection {
    /// The exchange in progress, if any.
    current_exchange: Option<Exchange>,
    last_activity: Instant,
    /// Whether the client has sent Terminate, so that the end of the connection is expected.
    is_terminating: bool,
}

impl RecordingProxy {
    /// Starts the proxy on a free port, forwarding to `upstream_port`.
    pub fn start(upstream_port: u16, hang_timeout: Duration) -> std::io::Result<RecordingProxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(SharedProxyState {
            upstream_port,
            hang_timeout,
            log: Mutex::new(ExchangeLog::default()),
            connection_closed: Condvar::new(),
        });
        let serving = Arc::clone(&shared);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&serving);
                shared.lock().open_connections += 1;
                std::thread::spawn(move || {
                    serve_client(&shared, &client);
                    shared.lock().open_connections -= 1;
                    shared.connection_closed.notify_all();
                });
            }
        });
        Ok(RecordingProxy { port, shared })
    }

    /// Returns the exchanges recorded since the last call. Waits for connections that are still closing.
    pub fn take_exchanges(&self) -> Vec<Exchange> {
        let log = self.shared.lock();
        let (mut log, _) = self
            .shared
            .connection_closed
            .wait_timeout_while(log, CLOSE_TIMEOUT, |log| log.open_connections > 0)
            .expect("the log's lock is not poisoned");
        std::mem::take(&mut log.exchanges)
    }
}

impl SharedProxyState {
    fn lock(&self) -> MutexGuard<'_, ExchangeLog> {
        self.log.lock().expect("the log's lock is not poisoned")
    }
}

/// Serves one client until it disconnects. If the server is unreachable, the client's connection is closed.
fn serve_client(shared: &SharedProxyState, client: &TcpStream) {
    let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, shared.upstream_port)) else {
        return;
    };
    let configured = client.set_nodelay(true).and_then(|()| server.set_nodelay(true));
    if configured.and_then(|()| server.set_read_timeout(Some(HANG_CHECK_INTERVAL))).is_err() {
        return;
    }
    let connection = Mutex::new(Connection {
        current_exchange: None,
        last_activity: Instant::now(),
        is_terminating: false,
    });
    std::thread::scope(|scope| {
        scope.spawn(|| {
            forward_requests(client, &server, &connection);
            // An error means that the socket is already closed, which is the goal.
            let _closed = server.shutdown(Shutdown::Write);
        });
        forward_responses(shared, &server, client, &connection);
        let _client_closed = client.shutdown(Shutdown::Both);
        let _server_closed = server.shutdown(Shutdown::Both);
    });
    let rest = lock_connection(&connection).current_exchange.take();
    if let Some(exchange) = rest {
        shared.lock().exchanges.push(exchange);
    }
}

fn lock_connection(connection: &Mutex<Connection>) -> MutexGuard<'_, Connection> {
    connection.lock().expect("a connection's lock is not poisoned")
}

/// Forwards messages from the client to the server until the client disconnects. Every message is recorded first.
fn forward_requests(mut client: &TcpStream, mut server: &TcpStream, connection: &Mutex<Connection>) {
    let mut buffer = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    let mut started = false;
    loop {
        let count = match client.read(&mut chunk) {
            Ok(0) | Err(_) => return,
            Ok(count) => count,
        };
        buffer.extend_from_slice(&chunk[..count]);
        let mut taken = 0;
        if !started {
            let Some(length) = startup_length(&buffer) else { continue };
            started = true;
            taken = length;
        }
        let rest = for_each_message(&buffer[taken..], |message| {
            let mut connection = lock_connection(connection);
            connection.last_activity = Instant::now();
            match message.kind {
                b'X' => connection.is_terminating = true,
                // A password belongs to the login, which is not compared.
                b'p' => {}
                _ => connection.current_exchange.get_or_insert_default().record_request(&message),
            }
        });
        let Ok(rest) = rest else { return };
        taken += rest;
        if server.write_all(&buffer[..taken]).is_err() {
            return;
        }
        buffer.drain(..taken);
    }
}

/// Forwards messages from the server to the client until the server disconnects or hangs. Every message is recorded
/// first.
fn forward_responses(
    shared: &SharedProxyState,
    mut server: &TcpStream,
    mut client: &TcpStream,
    connection: &Mutex<Connection>,
) {
    let mut buffer = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let count = match server.read(&mut chunk) {
            Ok(0) => return record_exchange_end(connection, ExchangeEnd::Lost),
            Ok(count) => count,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                let silent = lock_connection(connection);
                let waits =
                    silent.current_exchange.is_some() && silent.last_activity.elapsed() > shared.hang_timeout;
                drop(silent);
                if waits {
                    return record_exchange_end(connection, ExchangeEnd::Hung);
                }
                continue;
            }
            Err(_) => return record_exchange_end(connection, ExchangeEnd::Lost),
        };
        buffer.extend_from_slice(&chunk[..count]);
        let taken = for_each_message(&buffer, |message| {
            let mut connection = lock_connection(connection);
            connection.last_activity = Instant::now();
            // Messages before the first request belong to the login.
            let Some(current) = connection.current_exchange.as_mut() else { return };
            if current.record_response(&message) {
                let finished = connection.current_exchange.take().unwrap_or_default();
                drop(connection);
                shared.lock().exchanges.push(finished);
            }
        });
        let Ok(taken) = taken else { return record_exchange_end(connection, ExchangeEnd::Lost) };
        if client.write_all(&buffer[..taken]).is_err() {
            return;
        }
        buffer.drain(..taken);
    }
}

fn record_exchange_end(connection: &Mutex<Connection>, ended: ExchangeEnd) {
    let mut connection = lock_connection(connection);
    let leaving = connection.is_terminating;
    let Some(current) = connection.current_exchange.as_mut() else { return };
    current.ended = match ended {
        ExchangeEnd::Lost if leaving || current.has_fatal_error() => ExchangeEnd::Closed,
        ended => ended,
    };
}
