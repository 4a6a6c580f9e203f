//! The archive for the fault test: either S3 on the clients' machine, or a directory that all machines share.

use super::Fault;
use crate::TestFileSystem;
use crate::network::{CLIENT_MACHINE, host_address, machine_address};
use redoubt_conformance::s3::{self, ProxyMode};
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

pub struct Archive {
    pub location: String,
    store: ArchiveStore,
    /// The path and content of the object that will be damaged.
    object_to_damage: Option<(String, Vec<u8>)>,
}

enum ArchiveStore {
    S3 { server: s3::S3Server, set_link: Box<dyn Fn(ProxyMode)> },
    Directory { disk: TestFileSystem, filling: Option<File> },
}

pub fn set_credentials(command: &mut Command) {
    s3::set_credentials(command).env("NO_PROXY", host_address(CLIENT_MACHINE));
}

impl Archive {
    /// Creates the archive. It is on `disk` if `FAULT_STORE` is `directory` or no S3 server is available.
    pub fn start(disk: TestFileSystem) -> Self {
        let wants_s3 = !std::env::var("FAULT_STORE").is_ok_and(|kind| kind == "directory");
        if let Some(server) = wants_s3.then(s3::S3Server::start).flatten() {
            let (url, link) = server.proxied_url_on_listener(
                TcpListener::bind(machine_address(CLIENT_MACHINE, 0)).expect("a port"),
                "pairs",
            );
            let store = ArchiveStore::S3 { server, set_link: Box::new(link) };
            return Self { location: url.display().to_string(), store, object_to_damage: None };
        }
        fs::create_dir(disk.0.join("store")).expect("a folder");
        let location = disk.0.join("store/archive").display().to_string();
        Self { location, store: ArchiveStore::Directory { disk, filling: None }, object_to_damage: None }
    }

    /// Injects a store fault. A directory cannot hang, throttle or lose a response, so it becomes unavailable instead.
    pub fn inject_store_fault(&mut self, accident: Fault) {
        match &mut self.store {
            ArchiveStore::S3 { set_link, .. } => set_link(match accident {
                Fault::StoreFull => ProxyMode::RejectUploads("507 Insufficient Storage"),
                Fault::StoreThrottles => ProxyMode::RejectMatching("", "503 Slow Down"),
                Fault::StoreHangs => ProxyMode::Unresponsive,
                Fault::StoreLosesResponses => ProxyMode::DropUploadResponses,
                _ => ProxyMode::Down,
            }),
            ArchiveStore::Directory { disk, filling } if accident == Fault::StoreFull => {
                *filling = Some(disk.fill_leaving_free(0))
            }
            ArchiveStore::Directory { disk, .. } => rename_if_exists(disk, "store", "away"),
        }
    }

    /// Selects the object to damage, by its path within the archive.
    pub fn choose_object_to_damage(&mut self, path: String) {
        let sound = self.read_object(&path).expect(&path);
        self.object_to_damage = Some((path, sound));
    }

    /// Damages the archive object in `object_to_damage`. It is truncated, because that also works on a full disk.
    pub fn damage_object(&self) {
        self.replace_object(&self.object_to_damage.as_ref().expect("one is chosen").0, b"");
    }

    /// Restores the damaged archive object if the cluster could not replace it. Otherwise that known damage would hide
    /// other damage from the final `verify`.
    pub fn undo_damage(&mut self) {
        if let Some((path, sound)) = self.object_to_damage.take()
            && self.read_object(&path).is_some_and(|content| content.is_empty())
        {
            self.replace_object(&path, &sound);
        }
    }

    fn read_object(&self, path: &str) -> Option<Vec<u8>> {
        match &self.store {
            ArchiveStore::S3 { server, .. } => server.read_object(&format!("pairs/{path}")),
            ArchiveStore::Directory { disk, .. } => fs::read(object_path(disk, path)).ok(),
        }
    }

    /// Replaces an object's content without affecting a snapshot's hard link to it.
    fn replace_object(&self, path: &str, content: &[u8]) {
        match &self.store {
            ArchiveStore::S3 { server, .. } => {
                assert!(server.overwrite_object(&format!("pairs/{path}"), content))
            }
            ArchiveStore::Directory { disk, .. } => fs::remove_file(object_path(disk, path))
                .and_then(|()| fs::write(object_path(disk, path), content))
                .expect(path),
        }
    }

    pub fn clear_faults(&mut self) {
        match &mut self.store {
            ArchiveStore::S3 { set_link, .. } => set_link(ProxyMode::Healthy),
            ArchiveStore::Directory { disk, filling } => {
                *filling = None;
                rename_if_exists(disk, "away", "store");
            }
        }
    }
}

fn object_path(disk: &TestFileSystem, path: &str) -> PathBuf {
    disk.0.join(if disk.0.join("away").exists() { "away" } else { "store" }).join("archive").join(path)
}

fn rename_if_exists(disk: &TestFileSystem, from: &str, to: &str) {
    if disk.0.join(from).exists() {
        fs::rename(disk.0.join(from), disk.0.join(to)).expect("renamed");
    }
}
