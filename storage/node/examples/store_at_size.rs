//! Generates one node's page store directly, kills the process that writes it, and measures a start and random reads.
//!
//! `cargo run --release -p redoubt-node --example store_at_size -- NEW_DIRECTORY PAGES [INDEX_CACHE_MB]`
//!
//! A node holds 64 million pages of a volume of 1 TiB. Here each is nearly empty, and takes about 70 bytes on disk.
//! The kernel's cache is not emptied, so the bytes are a better guide than the times. The directory is removed afterwards.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use redoubt_io::portable::{PortableOptions, PortableStorage};
use redoubt_io::{PageDevice, Storage, block_on};
use redoubt_node::ShardOptions;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{Lsn, Op, Page, PageId, PageKind, apply_op, set_lsn_after_record};

const USAGE: &str = "usage: store_at_size NEW_DIRECTORY PAGES [INDEX_CACHE_MB]";
/// The variable that is set for the process which writes the store.
const WRITER_VARIABLE: &str = "STORE_AT_SIZE_WRITER";
const STORE_ID: u64 = 1;
const PAGES_PER_LOAD_COMMIT: u64 = 1 << 16;
const PAGES_PER_RANDOM_COMMIT: u64 = 512;
/// The number of commits of random pages before the kill. They fill the journal nearly to its limit.
const RANDOM_COMMITS: usize = 250;
const RANDOM_READS: u64 = 50_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [directory, pages, rest @ ..] = arguments.as_slice() else { return Err(USAGE.into()) };
    let (directory, pages) =
        (Path::new(directory), pages.parse().ok().filter(|pages| *pages > 0).ok_or(USAGE)?);
    let mut shard = ShardOptions::default();
    shard.raise_index_cache_limit(
        rest.first().map_or(Ok(0), |mb| mb.parse::<usize>())?.saturating_mul(1 << 20),
    );
    if std::env::var_os(WRITER_VARIABLE).is_some() {
        return block_on(write_until_killed(directory, pages, shard.store_options()));
    }
    std::fs::create_dir(directory)?;
    let measured =
        generate(&arguments).and_then(|()| block_on(measure(directory, pages, shard.store_options())));
    std::fs::remove_dir_all(directory)?;
    measured
}

/// Runs the writer, and kills it in the middle of its work.
fn generate(arguments: &[String]) -> Outcome {
    let (began, mut command) = (Instant::now(), Command::new(std::env::current_exe()?));
    let mut writer = command.args(arguments).env(WRITER_VARIABLE, "1").stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(writer.stdout.take().ok_or("no pipe")?).lines();
    let last = lines.nth(RANDOM_COMMITS - 1);
    writer.kill()?;
    writer.wait()?;
    last.ok_or("the writer has failed")??;
    println!("generated in {:.1?}", began.elapsed());
    Ok(())
}

/// Stores all pages, and then prints a line after each commit of random ones.
async fn write_until_killed(directory: &Path, pages: u64, options: StoreOptions) -> Outcome {
    let storage = PortableStorage::open(directory, PortableOptions::default())?;
    let store = PageStore::create(storage.open_pages("pages").await?, STORE_ID, options).await?;
    for first in (0..pages).step_by(PAGES_PER_LOAD_COMMIT as usize) {
        write_pages(&store, first..pages.min(first + PAGES_PER_LOAD_COMMIT)).await?;
    }
    // A removal empties the journal, so that it has the same length at the kill in every large store.
    commit(&store, &[PageUpdate::remove(PageId::new(pages))]).await?;
    for round in 0.. {
        write_pages(&store, random_pages(round, PAGES_PER_RANDOM_COMMIT, pages)).await?;
        println!("committed");
    }
    Ok(())
}

async fn measure(directory: &Path, pages: u64, options: StoreOptions) -> Outcome {
    let storage = PortableStorage::open(directory, PortableOptions::default())?;
    let open = async || -> Outcome<_> {
        Ok(PageStore::open(storage.open_pages("pages").await?, STORE_ID, options).await?)
    };
    println!("{pages} pages in {} MB", storage.open_pages("pages").await?.len_bytes() >> 20);
    println!(
        "{:<36} {:>12} {:>14} {:>14} {:>10}",
        "step", "time", "bytes read", "bytes written", "memory, MB"
    );
    let store = step("superblocks, tables and journal", open()).await?;
    step("usage needed for a start", store.load_extent_usage()).await?;
    step("check of a part of the index", store.check_part_of_index(1)).await?;
    step("first read", read_pages(&store, [pages / 2])).await?;
    let changed = random_pages(1 << 20, PAGES_PER_RANDOM_COMMIT, pages);
    step("first commit, of 512 random pages", write_pages(&store, changed)).await?;
    step("rest of the usage", store.read_more_usage(usize::MAX)).await?;
    for round in [1 << 21, 1 << 22] {
        step(
            "50,000 random reads, one at a time",
            read_pages(&store, random_pages(round, RANDOM_READS, pages)),
        )
        .await?;
    }
    let walked = open().await?;
    step("for comparison: walk of the index", walked.scan_index_for_free_space()).await?;
    if (store.live_bytes(), store.page_counts()) != (walked.live_bytes(), walked.page_counts()) {
        return Err("the stored usage differs from the index".into());
    }
    Ok(())
}

/// Runs one step and prints its row, with the process's resident memory afterwards.
async fn step<T, E: Into<Box<dyn Error>>>(
    name: &str,
    work: impl Future<Output = Result<T, E>>,
) -> Outcome<T> {
    let (read, written, began) =
        (own_statistic("io", "rchar:")?, own_statistic("io", "wchar:")?, Instant::now());
    let result = work.await.map_err(Into::into)?;
    let time = began.elapsed();
    let (read, written) = (own_statistic("io", "rchar:")? - read, own_statistic("io", "wchar:")? - written);
    println!(
        "{name:<36} {time:>12.1?} {read:>14} {written:>14} {:>10}",
        own_statistic("status", "VmRSS:")? >> 10
    );
    Ok(result)
}

fn own_statistic(file: &str, name: &str) -> Outcome<u64> {
    let text = std::fs::read_to_string(Path::new("/proc/self").join(file))?;
    Ok(text.split_whitespace().skip_while(|word| *word != name).nth(1).ok_or(name)?.parse()?)
}

/// Returns `count` page numbers below `pages`, which depend on `round`.
fn random_pages(round: u64, count: u64, pages: u64) -> impl Iterator<Item = u64> {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    (0..count).map(move |at| BuildHasherDefault::<DefaultHasher>::new().hash_one((round, at)) % pages)
}

async fn read_pages(store: &PageStore<impl PageDevice>, pages: impl IntoIterator<Item = u64>) -> Outcome {
    for page in pages {
        store.read(PageId::new(page)).await?.ok_or("a page is missing")?;
    }
    Ok(())
}

async fn write_pages(store: &PageStore<impl PageDevice>, pages: impl Iterator<Item = u64>) -> Outcome {
    let update = |id: PageId| {
        let mut page = Page::never_written(id);
        apply_op(&mut page, &Op::Initialise { kind: PageKind::new(1), special: &[] }).expect("a new page");
        set_lsn_after_record(&mut page, Lsn::new((1 << 32) + id.get()));
        page.set_checksum(id);
        PageUpdate::from_full_image(&page)
    };
    commit(store, &Vec::from_iter(pages.map(PageId::new).map(update))).await
}

async fn commit(store: &PageStore<impl PageDevice>, updates: &[PageUpdate]) -> Outcome {
    let mut staged = StagedUpdates::default();
    store.stage_updates(&mut staged, updates).await?;
    Ok(store.commit_staged(staged, &[]).await?)
}
