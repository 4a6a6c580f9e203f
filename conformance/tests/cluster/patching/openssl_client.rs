//! A session through `openssl s_client`, which can update its TLS keys, and through a relay that can delay half of a
//! TLS record.

use redoubt_conformance::openssl_path;
use redoubt_conformance::raw_client::{encode_message, encode_startup};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Barrier, mpsc};

pub struct OpensslClient {
    child: Child,
    /// Tells the relay to pause halfway through the next bytes that it forwards. The relay then waits at `barrier`
    /// twice: once to signal that it has paused, and once to be resumed.
    pause_relay: mpsc::Sender<()>,
    barrier: Arc<Barrier>,
}

impl OpensslClient {
    pub fn connect(port: u16, options: &str) -> Self {
        let listener = TcpListener::bind(crate::loopback_address(0)).expect("a port");
        let address = listener.local_addr().expect("bound");
        let child = Command::new(openssl_path())
            .args(
                format!("s_client -quiet -no_ign_eof -msg -starttls postgres -connect {address} {options}")
                    .split(' '),
            )
            .env("OPENSSL_CONF", "/dev/null")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let ((pause_relay, holds), barrier) = (mpsc::channel(), Arc::new(Barrier::new(2)));
        let mut client = Self { child: child.expect("it starts"), pause_relay, barrier: barrier.clone() };
        std::thread::spawn(move || relay(listener.accept()?.0, port, &holds, &barrier));
        client.send(&encode_startup(b"user\0postgres\0\0"));
        client.expect_output("Z\0\0\0\x05I");
        client
    }

    /// Updates the TLS keys of both directions, and runs a query with them.
    pub fn update_keys(&mut self) {
        self.send(b"K\n");
        read_until_text(self.child.stderr.as_mut().expect("piped"), "KEYUPDATE");
        self.send_query();
        self.expect_output("<<< TLS 1.3, Handshake [length 0005], KeyUpdate");
        self.expect_output("ANSWERED");
    }

    /// Starts a query, and returns once half of its TLS record has been sent to the server.
    pub fn send_half_of_query(&mut self) {
        self.pause_relay.send(()).expect("the relay runs");
        self.send_query();
        self.barrier.wait();
    }

    pub fn finish_query(&mut self) {
        self.barrier.wait();
        self.expect_output("ANSWERED");
    }

    /// Sends a Flush message and then a query. The Flush is needed because `s_client` would treat input that begins
    /// with Q, as a Query message does, as a command.
    fn send_query(&mut self) {
        self.send(&[encode_message(b'H', b""), encode_message(b'Q', b"SELECT upper('answered')\0")].concat());
    }

    fn send(&mut self, bytes: &[u8]) {
        self.child.stdin.as_mut().expect("piped").write_all(bytes).expect("written");
    }

    pub fn expect_output(&mut self, text: &str) {
        read_until_text(self.child.stdout.as_mut().expect("piped"), text);
    }
}

impl Drop for OpensslClient {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn read_until_text(output: &mut impl Read, text: &str) {
    let (mut seen, mut byte) = (Vec::new(), [0]);
    while !seen.ends_with(text.as_bytes()) {
        assert!(output.read_exact(&mut byte).is_ok(), "no {text:?} in {}", String::from_utf8_lossy(&seen));
        seen.extend(byte);
    }
}

fn relay(mut client: TcpStream, port: u16, holds: &mpsc::Receiver<()>, barrier: &Barrier) -> io::Result<()> {
    let (mut server, mut bytes) = (TcpStream::connect(crate::loopback_address(port))?, [0; 4096]);
    server.set_nodelay(true)?;
    // If a response never arrives, the timeout ends the client, which fails the test.
    server.set_read_timeout(Some(std::time::Duration::from_secs(120)))?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
    while let length @ 1.. = client.read(&mut bytes)? {
        server.write_all(&bytes[..length / 2])?;
        if holds.try_recv().is_ok() {
            barrier.wait();
            barrier.wait();
        }
        server.write_all(&bytes[length / 2..length])?;
    }
    server.shutdown(Shutdown::Both)
}
