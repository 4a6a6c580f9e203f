//! Third-party servers that tests run alongside Redoubt, unpacked from Debian's packages.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// A running third-party server. The process is killed on drop.
pub struct Daemon(Child);

impl Daemon {
    /// Returns the directory into which `tools/fetch-postgresql NAME` unpacked the server.
    pub fn install_dir(name: &str) -> PathBuf {
        crate::server::fetch_package(name)
    }

    /// Returns a command that runs the third-party server `name`, using the libraries that were unpacked with it.
    pub fn command(name: &str) -> Command {
        let root = Daemon::install_dir(name);
        let mut command = Command::new(root.join("usr/sbin").join(name));
        command.env("LD_LIBRARY_PATH", root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH)));
        command
    }

    /// Spawns the server and waits until it listens on `port` of 127.0.0.1.
    pub fn start(command: &mut Command, port: u16) -> Daemon {
        let (mut daemon, begun) = (Daemon(command.spawn().expect("it starts")), Instant::now());
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let is_running = daemon.0.try_wait().expect("it is a child").is_none();
            assert!(is_running && begun.elapsed() < Duration::from_secs(90), "{command:?} does not listen");
            std::thread::park_timeout(Duration::from_millis(10));
        }
        daemon
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ended = self.0.kill().and(self.0.wait());
    }
}
