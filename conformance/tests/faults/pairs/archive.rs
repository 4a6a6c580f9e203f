//! Where the campaign's archive is: on S3 at the clients' machine, or in a directory that all machines share.

#[expect(dead_code, reason = "the tests of backups use the rest")]
#[path = "../../backup/s3/store.rs"]
mod s3;

use super::Accident;
use crate::Disk;
use crate::network::{CLIENTS, address, host};
use s3::Link;
use std::fs::{self, File};
use std::net::TcpListener;
use std::process::Command;

pub struct Archive {
    pub location: String,
    store: Store,
}

enum Store {
    S3 { _server: s3::Store, set_link: Box<dyn Fn(Link)> },
    Directory { disk: Disk, filling: Option<File> },
}

pub fn give_keys(command: &mut Command) {
    s3::give_keys(command).env("NO_PROXY", host(CLIENTS));
}

impl Archive {
    /// On `disk` if `FAULT_STORE` is `directory`, or there is no S3 server.
    pub fn start(disk: Disk) -> Self {
        let wants_s3 = !std::env::var("FAULT_STORE").is_ok_and(|kind| kind == "directory");
        if let Some(server) = wants_s3.then(s3::Store::start).flatten() {
            let (url, link) =
                server.location_at(TcpListener::bind(address(CLIENTS, 0)).expect("a port"), "pairs");
            let store = Store::S3 { _server: server, set_link: Box::new(link) };
            return Self { location: url.display().to_string(), store };
        }
        fs::create_dir(disk.0.join("store")).expect("a folder");
        let location = disk.0.join("store/archive").display().to_string();
        Self { location, store: Store::Directory { disk, filling: None } }
    }

    /// A directory cannot hang or lose an answer, and is away instead.
    pub fn strike(&mut self, accident: Accident) {
        match &mut self.store {
            Store::S3 { set_link, .. } => set_link(match accident {
                Accident::StoreFull => Link::Refusing("507 Insufficient Storage"),
                Accident::StoreHangs => Link::Silent,
                Accident::StoreLosesAnswers => Link::Unanswered,
                _ => Link::Away,
            }),
            Store::Directory { disk, filling } if accident == Accident::StoreFull => {
                *filling = Some(disk.fill(0))
            }
            Store::Directory { disk, .. } => rename(disk, "store", "away"),
        }
    }

    pub fn mend(&mut self) {
        match &mut self.store {
            Store::S3 { set_link, .. } => set_link(Link::Sound),
            Store::Directory { disk, filling } => {
                *filling = None;
                rename(disk, "away", "store");
            }
        }
    }
}

fn rename(disk: &Disk, from: &str, to: &str) {
    if disk.0.join(from).exists() {
        fs::rename(disk.0.join(from), disk.0.join(to)).expect("renamed");
    }
}
