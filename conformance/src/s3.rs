//! A SeaweedFS S3 server on the loopback interface, behind a proxy that can inject faults.

use crate::{project_path, report_skipped, scratch_dir};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The only access key ID that the test S3 server accepts.
pub const ACCESS_KEY_ID: &str = "redoubt-test";
/// The secret access key for [`ACCESS_KEY_ID`].
pub const SECRET_ACCESS_KEY: &str = "not-a-secret";

/// Sets the test's S3 credentials on a command, overriding any that the user has.
pub fn set_credentials(command: &mut Command) -> &mut Command {
    command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);
    // The test server speaks plain HTTP, which must work on a machine without certificates.
    command.env("SSL_CERT_FILE", "/dev/null").env_remove("SSL_CERT_DIR");
    command.env_remove("AWS_SESSION_TOKEN").env("NO_PROXY", "127.0.0.1")
}

/// How the fault-injecting proxy in front of the S3 server treats requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ProxyMode {
    /// Requests are forwarded unchanged.
    Healthy,
    /// Every request is delayed by 50 ms.
    HighLatency,
    /// Every upload of a log object is delayed by one second.
    SlowLogUploads,
    /// Requests whose request line contains this text are delayed by this many seconds.
    DelayMatching(&'static str, u64),
    /// Connections are closed without a response.
    Down,
    /// A multipart upload is completed, but the response says that it does not exist, as after a lost response.
    ForgetCompletedUploads,
    /// Requests never get a response.
    Unresponsive,
    /// Uploads fail with this HTTP status.
    RejectUploads(&'static str),
    /// Uploads are cut off partway through their body.
    TruncateUploads,
    /// Uploads reach the S3 server, but their responses are dropped.
    DropUploadResponses,
    /// Requests whose request line contains this text fail with this HTTP status.
    RejectMatching(&'static str, &'static str),
    /// Uploads without a checksum fail, as with Object Lock.
    RequireChecksums,
    /// Uploads with a checksum fail with this HTTP status.
    RejectChecksums(&'static str),
    /// The upload of the first part of a base backup takes 32 s. The part is not stored if the client disconnects in
    /// that time.
    SlowFirstPart,
    /// A download of page images stalls after its first bytes, until the client disconnects. Range requests are not
    /// affected.
    StallImageDownloads,
    /// The next requests fail. The fields are how many, and the HTTP status that they get.
    FailNext(u32, &'static str),
    /// Every response is cut off after 4 kB.
    TruncateResponses,
    /// Conditional writes fail with 501 Not Implemented.
    NoConditionalWrites,
    /// The proxy blocks the next upload of the object that records the archive's owner. The proxy's mode then changes
    /// to `Blocked`, and stays so until the test changes it.
    BlockOwnerUpload,
    /// A request is blocked until the mode changes.
    Blocked,
    /// The next download of page images is blocked. The proxy mode then becomes `Blocked` until the test changes it.
    BlockImageDownload,
    /// Requests for page images are held until `wanted` of them have been in flight together, or for 20 s.
    GatherImageRequests {
        /// The number of requests to wait for.
        wanted: u32,
        /// The number of requests that are being held.
        held: u32,
        /// The highest value of `held` so far.
        peak: u32,
    },
    /// Requests are forwarded and counted.
    CountTraffic(TrafficCounts),
}

/// The traffic that has passed through a proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficCounts {
    /// The number of requests of any method.
    pub requests: u64,
    /// The total bytes of uploads and responses.
    pub bytes: u64,
}

/// A SeaweedFS server with the bucket `backups`. The process is killed on drop.
pub struct S3Server {
    server: Child,
    s3_port: u16,
    filer_port: u16,
    home: PathBuf,
}

impl S3Server {
    /// Starts the server. Returns `None` and reports the test as skipped if SeaweedFS cannot be installed.
    pub fn start() -> Option<Self> {
        let tool = project_path("tools/fetch-seaweedfs");
        let fetched = Command::new(tool).output().expect("bash runs");
        if !fetched.status.success() {
            report_skipped(
                "the archive on S3",
                String::from_utf8_lossy(&fetched.stderr).lines().last().unwrap_or(""),
            );
            return None;
        }
        let (home, mut command) =
            (scratch_dir("s3"), Command::new(String::from_utf8_lossy(&fetched.stdout).trim()));
        set_credentials(&mut command)
            .current_dir(&home)
            .stderr(File::create(home.join("log")).expect("a file"));
        command.args([
            "-logtostderr",
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
        ]);
        command.args([
            "-master.peers=none",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=64",
            "-volume.minFreeSpace=0",
        ]);
        command.args([
            "-s3",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock",
        ]);
        // Use ports below the kernel's ephemeral range, because SeaweedFS binds some of them only after several
        // seconds.
        let mut free = (30_000 + std::process::id() as u16 % 250 * 8..)
            .filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let [_, _, filer_port, s3_port] = ["master", "volume", "filer", "s3"].map(|part| {
            let [port, grpc] = [free.next(), free.next()].map(|port| port.expect("a free port"));
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={grpc}")]);
            port
        });
        let store = Self { server: command.spawn().expect("it starts"), s3_port, filer_port, home };
        let deadline = Instant::now() + Duration::from_secs(120);
        while TcpStream::connect(("127.0.0.1", s3_port)).is_err()
            || !store.overwrite_object("other", b"not ours")
        {
            assert!(Instant::now() < deadline, "the store is not up");
            thread::park_timeout(Duration::from_millis(100));
        }
        Some(store)
    }

    /// Returns the S3 URL of a prefix, served through a new proxy, and a function that sets the proxy's mode.
    pub fn proxied_url(&self, prefix: &str) -> (PathBuf, impl Fn(ProxyMode) + use<>) {
        self.proxied_url_on_listener(TcpListener::bind("127.0.0.1:0").expect("a port"), prefix)
    }

    /// Returns the S3 URL of a prefix, served through a new proxy on `listener`, and a function that sets the proxy's
    /// mode.
    pub fn proxied_url_on_listener(
        &self,
        listener: TcpListener,
        prefix: &str,
    ) -> (PathBuf, impl Fn(ProxyMode) + use<>) {
        let (url, link) = self.proxied_url_with_shared_mode(listener, prefix);
        (url, move |now| *link.lock().expect("no panic") = now)
    }

    /// Returns the S3 URL of a prefix, served through a new proxy on `listener`, and the proxy's shared mode, which the
    /// test can both set and read.
    pub fn proxied_url_with_shared_mode(
        &self,
        listener: TcpListener,
        prefix: &str,
    ) -> (PathBuf, Arc<Mutex<ProxyMode>>) {
        let link = Arc::new(Mutex::new(ProxyMode::Healthy));
        let url =
            format!("s3://backups/{prefix}?endpoint=http://{}", listener.local_addr().expect("an address"));
        let (shared, port) = (link.clone(), self.s3_port);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let link = shared.clone();
                thread::spawn(move || proxy_request(&client, port, &link));
            }
        });
        (url.into(), link)
    }

    /// Writes an object through SeaweedFS's filer interface, bypassing the S3 API.
    pub fn overwrite_object(&self, key: &str, content: &[u8]) -> bool {
        self.filer_request("PUT", key, content).is_ok()
    }

    /// Reads an object through SeaweedFS's filer interface, bypassing the S3 API.
    pub fn read_object(&self, key: &str) -> Option<Vec<u8>> {
        self.filer_request("GET", key, b"").ok()
    }

    fn filer_request(&self, method: &str, key: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        let (mut filer, mut answer) = (TcpStream::connect(("127.0.0.1", self.filer_port))?, Vec::new());
        write!(filer, "{method} /buckets/backups/{key} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
        filer.write_all(body)?;
        let head = read_http_head(&filer)?;
        filer.take(content_length(&head)).read_to_end(&mut answer)?;
        if head.starts_with("HTTP/1.0 2") { Ok(answer) } else { Err(io::Error::other(head)) }
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _gone = self.server.kill().and_then(|()| self.server.wait());
        if !thread::panicking() {
            let _in_vain = fs::remove_dir_all(&self.home);
        }
    }
}

fn read_http_head(mut stream: &TcpStream) -> io::Result<String> {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    Ok(head)
}

fn content_length(head: &str) -> u64 {
    head.to_lowercase()
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
        .unwrap_or(0)
}

/// Proxies one request and its response, injecting the fault that the current proxy mode selects.
///
/// SeaweedFS sometimes leaves a connection open after its response, so no client may have to wait for that to close.
fn proxy_request(mut client: &TcpStream, port: u16, shared_mode: &Mutex<ProxyMode>) -> io::Result<u64> {
    let head = read_http_head(client)?;
    let mut body = vec![0; content_length(&head) as usize];
    client.read_exact(&mut body)?;
    let request = head.lines().next().unwrap_or("");
    let state = || shared_mode.lock().expect("no panic");
    hold_request(request, shared_mode);
    if let ProxyMode::FailNext(left @ 1.., status) = &mut *state() {
        *left -= 1;
        return write!(client, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").map(|()| 0);
    }
    let (link, is_upload) = (*state(), head.starts_with("PUT"));
    match link {
        ProxyMode::HighLatency => thread::park_timeout(Duration::from_millis(50)),
        ProxyMode::SlowLogUploads if is_upload && request.contains("/log/") => {
            thread::park_timeout(Duration::from_secs(1))
        }
        ProxyMode::DelayMatching(text, delay_s) if request.contains(text) => {
            thread::park_timeout(Duration::from_secs(delay_s))
        }
        ProxyMode::Down => return Ok(0),
        ProxyMode::Unresponsive => return io::copy(&mut client, &mut io::sink()),
        ProxyMode::RejectUploads(status) if is_upload => {
            return write!(client, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").map(|()| 0);
        }
        ProxyMode::RejectMatching(text, status) if request.contains(text) => {
            return write!(client, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").map(|()| 0);
        }
        ProxyMode::NoConditionalWrites
            if head.contains("\nif-match:") || head.contains("\nif-none-match:") =>
        {
            return write!(client, "HTTP/1.1 501 Not Implemented\r\nConnection: close\r\n\r\n").map(|()| 0);
        }
        ProxyMode::RequireChecksums
            if !body.is_empty()
                && (is_upload || !request.contains("uploadId="))
                && !head.contains("\nx-amz-checksum-")
                && !head.contains("\ncontent-md5:") =>
        {
            return write!(client, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n").map(|()| 0);
        }
        ProxyMode::RejectChecksums(status) if is_upload && head.contains("\nx-amz-checksum-") => {
            return write!(client, "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n").map(|()| 0);
        }
        ProxyMode::SlowFirstPart
            if is_upload && request.contains("/images/") && request.contains("-0-0 ") =>
        {
            client.set_read_timeout(Some(Duration::from_secs(32)))?;
            if client.peek(&mut [0]).is_ok() {
                return Ok(0);
            }
        }
        ProxyMode::TruncateUploads if is_upload => body.truncate(body.len() / 2),
        _ => {}
    }
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    server.write_all(&[head.replacen("\r\n", "\r\nConnection: close\r\n", 1).as_bytes(), &body].concat())?;
    match link {
        ProxyMode::TruncateUploads if is_upload => server.shutdown(Shutdown::Both).map(|()| 0),
        ProxyMode::ForgetCompletedUploads if is_completion(request) => answer_not_found(server, client),
        ProxyMode::DropUploadResponses if is_upload => read_http_head(&server).map(|_| 0),
        ProxyMode::CountTraffic(_) => forward_and_count(server, client, body.len(), shared_mode),
        ProxyMode::TruncateResponses => io::copy(&mut server.take(4096), &mut client),
        ProxyMode::StallImageDownloads if request.contains("/images/") && !head.contains("\nrange:") => {
            io::copy(&mut server.take(4096), &mut client)?;
            io::copy(&mut client, &mut io::sink())
        }
        _ => io::copy(&mut server, &mut client),
    }
}

/// Waits for as long as the proxy mode holds this request.
fn hold_request(request: &str, link: &Mutex<ProxyMode>) {
    let state = || link.lock().expect("no panic");
    if request.starts_with("PUT") && request.contains("/owner ") && *state() == ProxyMode::BlockOwnerUpload
        || request.starts_with("GET")
            && request.contains("/images/")
            && *state() == ProxyMode::BlockImageDownload
    {
        *state() = ProxyMode::Blocked;
        while *state() == ProxyMode::Blocked {
            thread::park_timeout(Duration::from_millis(10));
        }
    }
    if request.contains("/images/") {
        gather_requests(link);
    }
}

/// Holds a request as [`ProxyMode::GatherImageRequests`] says, and for one more second, in which a client without a limit
/// would send further ones.
fn gather_requests(link: &Mutex<ProxyMode>) {
    // Changes the number of held requests, and returns whether enough have been held.
    let count = |change: i32| {
        let ProxyMode::GatherImageRequests { wanted, held, peak } = &mut *link.lock().expect("no panic")
        else {
            return None;
        };
        *held = held.saturating_add_signed(change);
        *peak = (*peak).max(*held);
        Some(*peak >= *wanted)
    };
    if count(1).is_none() {
        return;
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while count(0) == Some(false) && Instant::now() < deadline {
        thread::park_timeout(Duration::from_millis(10));
    }
    thread::park_timeout(Duration::from_secs(1));
    count(-1);
}

/// Forwards a response, and counts each part of it before the client can see it.
fn forward_and_count(
    mut server: TcpStream,
    mut client: &TcpStream,
    sent_bytes: usize,
    link: &Mutex<ProxyMode>,
) -> io::Result<u64> {
    let count = |requests, bytes: usize| {
        if let ProxyMode::CountTraffic(traffic) = &mut *link.lock().expect("no panic") {
            traffic.requests += requests;
            traffic.bytes += bytes as u64;
        }
    };
    count(1, sent_bytes);
    let (mut part, mut forwarded) = (vec![0; 1 << 16], 0);
    while let length @ 1.. = server.read(&mut part)? {
        count(0, length);
        client.write_all(&part[..length])?;
        forwarded += length as u64;
    }
    Ok(forwarded)
}

fn is_completion(request: &str) -> bool {
    request.starts_with("POST") && request.contains("uploadId=")
}

/// Waits for the store's response, and sends the client another.
fn answer_not_found(server: TcpStream, mut client: &TcpStream) -> io::Result<u64> {
    read_http_head(&server)?;
    write!(client, "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n").map(|()| 0)
}
