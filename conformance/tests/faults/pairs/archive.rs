//! The archive for the fault test: either S3 on the clients' machine, or a directory that all machines share.

use super::Fault;
use crate::Disk;
use crate::network::{CLIENTS, address, host};
use redoubt_conformance::s3::{self, ProxyMode};
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

pub struct Archive {
    pub location: String,
    store: Store,
    /// The path and content of the object that will be damaged.
    victim: Option<(String, Vec<u8>)>,
}

enum Store {
    S3 { server: s3::S3Server, set_link: Box<dyn Fn(ProxyMode)> },
    Directory { disk: Disk, filling: Option<File> },
}

pub fn set_credentials(command: &mut Command) {
    s3::set_credentials(command).env("NO_PROXY", host(CLIENTS));
}

impl Archive {
    /// Creates the archive. It is on `disk` if `FAULT_STORE` is `directory` or no S3 server is available.
    pub fn start(disk: Disk) -> Self {
        let wants_s3 = !std::env::var("FAULT_STORE").is_ok_and(|kind| kind == "directory");
        if let Some(server) = wants_s3.then(s3::S3Server::start).flatten() {
            let (url, link) =
                server.location_at(TcpListener::bind(address(CLIENTS, 0)).expect("a port"), "pairs");
            let store = Store::S3 { server, set_link: Box::new(link) };
            return Self { location: url.display().to_string(), store, victim: None };
        }
        fs::create_dir(disk.0.join("store")).expect("a folder");
        let location = disk.0.join("store/archive").display().to_string();
        Self { location, store: Store::Directory { disk, filling: None }, victim: None }
    }

    /// Injects a store fault. A directory cannot hang, throttle or lose a response, so it becomes unavailable instead.
    pub fn inject(&mut self, accident: Fault) {
        match &mut self.store {
            Store::S3 { set_link, .. } => set_link(match accident {
                Fault::StoreFull => ProxyMode::RejectUploads("507 Insufficient Storage"),
                Fault::StoreThrottles => ProxyMode::RejectMatching("", "503 Slow Down"),
                Fault::StoreHangs => ProxyMode::Unresponsive,
                Fault::StoreLosesResponses => ProxyMode::DropUploadResponses,
                _ => ProxyMode::Down,
            }),
            Store::Directory { disk, filling } if accident == Fault::StoreFull => {
                *filling = Some(disk.fill(0))
            }
            Store::Directory { disk, .. } => rename(disk, "store", "away"),
        }
    }

    /// Selects the object to damage, by its path within the archive.
    pub fn choose_victim(&mut self, path: String) {
        let sound = self.read(&path).expect(&path);
        self.victim = Some((path, sound));
    }

    /// Damages the selected object by truncating it, which also works on a full disk.
    pub fn damage(&self) {
        self.replace(&self.victim.as_ref().expect("one is chosen").0, b"");
    }

    /// Restores the damaged object if the cluster could not replace it, so that it does not hide other damage from the
    /// final `verify`.
    pub fn undo_damage(&mut self) {
        if let Some((path, sound)) = self.victim.take()
            && self.read(&path).is_some_and(|content| content.is_empty())
        {
            self.replace(&path, &sound);
        }
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        match &self.store {
            Store::S3 { server, .. } => server.read(&format!("pairs/{path}")),
            Store::Directory { disk, .. } => fs::read(file(disk, path)).ok(),
        }
    }

    /// Replaces an object's content without affecting a snapshot's hard link to it.
    fn replace(&self, path: &str, content: &[u8]) {
        match &self.store {
            Store::S3 { server, .. } => assert!(server.overwrite(&format!("pairs/{path}"), content)),
            Store::Directory { disk, .. } => fs::remove_file(file(disk, path))
                .and_then(|()| fs::write(file(disk, path), content))
                .expect(path),
        }
    }

    pub fn clear_faults(&mut self) {
        match &mut self.store {
            Store::S3 { set_link, .. } => set_link(ProxyMode::Healthy),
            Store::Directory { disk, filling } => {
                *filling = None;
                rename(disk, "away", "store");
            }
        }
    }
}

fn file(disk: &Disk, path: &str) -> PathBuf {
    disk.0.join(if disk.0.join("away").exists() { "away" } else { "store" }).join("archive").join(path)
}

fn rename(disk: &Disk, from: &str, to: &str) {
    if disk.0.join(from).exists() {
        fs::rename(disk.0.join(from), disk.0.join(to)).expect("renamed");
    }
}
