//! Tests of `DiskStorage` with each I/O backend.

use std::io::ErrorKind;

use redoubt_io::portable::PortableOptions;
use redoubt_io::{
    BackendChoice, DiskStorage, FileRange, IoBackend, IoBuf, IoMethod, LogDevice, PageDevice, Storage,
};

use crate::contract;

fn open(root: &std::path::Path, device: IoBackend) -> DiskStorage {
    DiskStorage::open(root, device, PortableOptions::default()).expect("opens")
}

/// Returns the I/O backends available on this machine: only the portable one if io_uring is denied.
pub fn available_backends() -> Vec<IoBackend> {
    let methods = [IoMethod::IoUring, IoMethod::Glommio, IoMethod::Portable];
    methods.into_iter().filter_map(|method| Some(method.choose().ok()?.backend)).collect()
}

#[test]
fn every_io_backend_passes_the_storage_contract_checks() {
    for device in available_backends() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let storage = open(directory.path(), device);
        let checked = storage.clone();
        crate::drive(&storage, async move { contract::check_all(&checked).await }).expect("an executor");
    }
}

/// Counts this process's threads that have this name.
fn count_threads_named(name: &str) -> usize {
    let tasks = std::fs::read_dir("/proc/self/task").expect("a list of threads");
    let names = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|found| found.trim_end() == name).count()
}

#[test]
fn bulk_reads_use_their_own_ring_with_every_backend() {
    let is_refused = IoMethod::Auto.choose().expect("there is always one").fallback_reason.is_some();
    for device in available_backends() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let storage = open(directory.path(), device);
        let used = storage.clone();
        let read = async move {
            let pages = used.open_pages("pages").await.expect("opens");
            pages.grow(8192).await.expect("grows");
            pages.read_ranges(&[FileRange { offset: 0, len: 8192 }]).await.expect("reads");
            count_threads_named("redoubt-ship")
        };
        let threads = crate::drive(&storage, read).expect("an executor");
        if !is_refused {
            assert_eq!(storage.describe_bulk_reader(), "tokio-uring");
            assert!(threads >= 1, "{device:?}: the thread of tokio-uring reads");
        }
    }
}

#[test]
fn each_backend_reads_files_written_by_the_others() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (turn, device) in (1_u8..).zip(available_backends().into_iter().chain(available_backends())) {
        let storage = open(directory.path(), device);
        let used = storage.clone();
        let run = async move {
            let log = used.open_log("log", 1 << 20).await.expect("opens");
            let pages = used.open_pages("pages").await.expect("opens");
            pages.grow(8192).await.expect("grows");
            if turn > 1 {
                assert_eq!(*log.read_at(4096, 8192).await.expect("reads"), [turn - 1; 8192]);
                assert_eq!(*log.read_at(5000, 77).await.expect("reads"), [turn - 1; 77], "by the other way");
                assert_eq!(*pages.read_at(0, 8192).await.expect("reads"), [turn - 1; 8192]);
            }
            log.write_at_and_flush(4096, IoBuf::from_slice(&[turn; 8192])).await.expect("writes");
            pages.write_at(0, IoBuf::from_slice(&[turn; 8192])).await.expect("writes");
            pages.flush().await.expect("flushes");
        };
        crate::drive(&storage, run).expect("an executor");
    }
}

#[test]
fn opening_an_io_uring_file_outside_its_executor_fails() {
    for device in available_backends().into_iter().filter(|device| *device != IoBackend::Portable) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let storage = open(directory.path(), device);
        let refused = redoubt_io::block_on(storage.open_log("log", 4096)).expect_err("no executor here");
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
    }
}

#[test]
fn io_method_names_are_parsed() {
    let check =
        |name: &str, expect: Option<IoMethod>| assert_eq!(IoMethod::from_name(name), expect, "{name}");
    check("auto", Some(IoMethod::Auto));
    check("io_uring", Some(IoMethod::IoUring));
    check("glommio", Some(IoMethod::Glommio));
    check("portable", Some(IoMethod::Portable));
    check("worker", None);
    let portable = BackendChoice { backend: IoBackend::Portable, fallback_reason: None };
    assert_eq!(IoMethod::Portable.choose().expect("always there"), portable);
    let instead = BackendChoice { fallback_reason: Some("io_uring is refused".into()), ..portable };
    assert_eq!(instead.to_string(), "portable, because io_uring is refused");
}
