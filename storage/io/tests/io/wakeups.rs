//! Tests, on every backend, of futures that are woken by other threads, that wake themselves, or whose wakers outlive
//! them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::{FutureExt, try_join_all};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, IoBackend, IoBuf, LogDevice, SocketWatch, Storage, wake_and_poll_inline};

use crate::disk::available_backends;

/// A wake-up is considered lost after this long. No test here normally takes even a hundredth of that time.
const LOST_WAKEUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the future returned by `make` on a new thread, with the backend's executor. Returns its output, or `None` on
/// timeout. A future that hangs blocks only its own thread, not the test.
fn run_with_timeout<F, M, T>(device: IoBackend, make: M) -> Option<T>
where
    M: FnOnce(DiskStorage) -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let (done, wait_done) = mpsc::channel();
    thread::spawn(move || {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let storage = DiskStorage::open(directory.path(), device, PortableOptions::default()).expect("opens");
        let future = make(storage.clone());
        let _ = done.send(crate::drive(&storage, future).expect("an executor"));
    });
    wait_done.recv_timeout(LOST_WAKEUP_TIMEOUT).ok()
}

/// A queue that several threads fill and one task drains, with the task's waker while it is waiting.
#[derive(Default)]
struct Inbox {
    requests: VecDeque<mpsc::Sender<()>>,
    waiter: Option<Waker>,
    is_closed: bool,
}

impl Inbox {
    fn update_and_wake(inbox: &Mutex<Self>, change: impl FnOnce(&mut Self)) {
        let mut open = inbox.lock().expect("nobody panics");
        change(&mut open);
        let waiter = open.waiter.take();
        drop(open);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Answers every request until the inbox is closed. Returns how many there were.
    async fn serve(inbox: Arc<Mutex<Self>>) -> u64 {
        let mut served = 0;
        poll_fn(move |context| {
            let mut open = inbox.lock().expect("nobody panics");
            for answer in open.requests.drain(..) {
                served += 1;
                let _ = answer.send(());
            }
            if open.is_closed {
                return Poll::Ready(served);
            }
            open.waiter = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

#[test]
fn every_request_of_many_threads_is_answered() {
    const THREADS: u64 = 4;
    const REQUESTS: u64 = 25_000;
    for device in available_backends() {
        let inbox = Arc::new(Mutex::new(Inbox::default()));
        let asking: Vec<_> = (0..THREADS)
            .map(|number| {
                let inbox = Arc::clone(&inbox);
                thread::spawn(move || {
                    let (answer, answered) = mpsc::channel();
                    for request in 0..REQUESTS {
                        let answer = answer.clone();
                        Inbox::update_and_wake(&inbox, |inbox| inbox.requests.push_back(answer));
                        let heard = answered.recv_timeout(LOST_WAKEUP_TIMEOUT);
                        assert!(heard.is_ok(), "{device:?}: request {request} of thread {number} is lost");
                    }
                })
            })
            .collect();
        let closing = Arc::clone(&inbox);
        let closer = thread::spawn(move || {
            let ended: Vec<_> = asking.into_iter().map(|thread| thread.join().is_ok()).collect();
            Inbox::update_and_wake(&closing, |inbox| inbox.is_closed = true);
            assert!(ended.into_iter().all(|is_ok| is_ok), "{device:?} loses wakes");
        });
        let (done, wait_done) = mpsc::channel();
        thread::spawn(move || {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let options = PortableOptions::default();
            let storage = DiskStorage::open(directory.path(), device, options).expect("opens");
            done.send(crate::drive(&storage, Inbox::serve(inbox)).expect("an executor"))
                .expect("the test waits");
        });
        closer.join().expect("every request is answered");
        let served = wait_done.recv_timeout(LOST_WAKEUP_TIMEOUT).expect("the task hears that it is over");
        assert_eq!(served, THREADS * REQUESTS);
    }
}

#[test]
fn wakers_may_be_kept_cloned_and_dropped_by_other_threads() {
    const POLL_COUNT: usize = 20_000;
    for device in available_backends() {
        let (give, taken) = mpsc::channel::<Waker>();
        let waking = thread::spawn(move || {
            let mut kept = Vec::new();
            for waker in taken {
                waker.wake_by_ref();
                // Wake a second time, from a clone, to produce redundant wake-ups.
                let again = waker.clone();
                again.wake();
                kept.push(waker);
            }
            kept
        });
        let turned = run_with_timeout(device, |_| async move {
            for _ in 0..POLL_COUNT {
                let mut is_first = true;
                poll_fn(|context| {
                    if !std::mem::take(&mut is_first) {
                        return Poll::Ready(());
                    }
                    // Create more clones than a 16-bit counter can hold.
                    (0..3).for_each(|_| give.send(context.waker().clone()).expect("the other thread waits"));
                    Poll::Pending
                })
                .await;
            }
        });
        turned.unwrap_or_else(|| panic!("{device:?} loses wakes"));
        let late = waking.join().expect("no panic");
        assert_eq!(late.len(), 3 * POLL_COUNT);
        late.iter().for_each(Waker::wake_by_ref);
    }
}

#[test]
fn a_future_that_keeps_waking_itself_lets_its_writes_complete() {
    for device in available_backends() {
        let written = run_with_timeout(device, |storage| async move {
            let log = storage.open_log("log", 1 << 20).await.expect("opens");
            let mut write = Box::pin(async move {
                for turn in 0..20_u8 {
                    log.write_at_and_flush(4096, IoBuf::from_slice(&[turn; 4096])).await.expect("writes");
                }
            });
            poll_fn(move |context| {
                if write.as_mut().poll(context).is_ready() {
                    return Poll::Ready(());
                }
                context.waker().wake_by_ref();
                Poll::Pending
            })
            .await;
        });
        written.unwrap_or_else(|| panic!("{device:?} lets nothing complete"));
    }
}

#[test]
fn datagrams_and_deadlines_wake_a_task() {
    const DATAGRAMS: usize = 2000;
    for device in available_backends() {
        let [own, other] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("a socket"));
        other.connect(own.local_addr().expect("bound")).expect("connected");
        own.set_nonblocking(true).expect("a socket");
        thread::spawn(move || {
            // Send two datagrams at a time while each poll receives only one, so that the second must wake the task
            // again.
            for _ in 0..DATAGRAMS / 2 {
                (0..2).for_each(|_| _ = other.send(b"ping").expect("sent"));
                (0..2).for_each(|_| _ = other.recv(&mut [0; 4]).expect("echoed"));
            }
        });
        let woken = run_with_timeout(device, |_| async move {
            let mut watch = SocketWatch::new(&own).expect("a descriptor");
            let (mut echoed, mut deadline) = (0, Instant::now() + 2 * LOST_WAKEUP_TIMEOUT);
            poll_fn(|context| {
                if watch.take_readable(context)
                    && let Ok((_, from)) = own.recv_from(&mut [0; 4])
                {
                    own.send_to(b"pong", from).expect("sent");
                    echoed += 1;
                    if echoed == DATAGRAMS {
                        deadline = Instant::now() + Duration::from_millis(5);
                    }
                }
                watch.arm(context, deadline);
                if Instant::now() >= deadline { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        });
        woken.unwrap_or_else(|| panic!("{device:?} sleeps through a datagram or a deadline"));
    }
}

#[test]
fn a_dropped_write_keeps_its_buffer_and_a_full_queue_loses_nothing() {
    const BLOCK_COUNT: u64 = 600;
    for device in available_backends() {
        let checked = run_with_timeout(device, |storage| async move {
            let log = storage.open_log("log", 2 * BLOCK_COUNT * 4096).await.expect("opens");
            let write = |block: u64, byte: u8| log.write_at(block * 4096, IoBuf::from_slice(&[byte; 4096]));
            (0..BLOCK_COUNT).for_each(|block| drop(write(block, 1).now_or_never()));
            // These writes would reuse the buffers of the dropped writes if those had been freed.
            try_join_all((BLOCK_COUNT..2 * BLOCK_COUNT).map(|block| write(block, 2))).await.expect("written");
            let all = log.read_at(0, log.len_bytes() as usize).await.expect("read");
            let (dropped, awaited) = all.split_at(all.len() / 2);
            dropped.iter().all(|byte| *byte <= 1) && awaited.iter().all(|byte| *byte == 2)
        });
        assert_eq!(checked, Some(true), "{device:?}");
    }
}

#[test]
fn waking_threads_perform_writes_inline_and_lose_no_wakeups() {
    for device in available_backends() {
        let ended = run_with_timeout(device, move |storage| async move {
            let log = storage.open_log("log", 4096).await.expect("a log");
            let (own, mut rounds, mut elsewhere) = (thread::current().id(), 0_usize, 0);
            let lenders = [(); 2].map(|()| {
                let (send, wakers) = mpsc::channel::<Waker>();
                thread::spawn(move || {
                    wakers.into_iter().for_each(|waker| wake_and_poll_inline(|| waker.wake()))
                });
                send
            });
            while rounds < 100 || device == IoBackend::IoUring && elsewhere < 10 {
                rounds += 1;
                let mut is_sent = false;
                poll_fn(|context| {
                    if std::mem::replace(&mut is_sent, true) {
                        return Poll::Ready(());
                    }
                    let some = &lenders[..=rounds % 2];
                    some.iter().for_each(|lender| lender.send(context.waker().clone()).expect("it waits"));
                    Poll::Pending
                })
                .await;
                let bytes = [rounds as u8; 4096];
                log.write_at_and_flush(0, IoBuf::from_slice(&bytes)).await.expect("written");
                elsewhere += usize::from(thread::current().id() != own);
                assert_eq!(log.read_at(0, 4096).await.expect("read")[..], bytes);
            }
        });
        ended.unwrap_or_else(|| panic!("{device:?} loses a wake, or never uses a thread that is lent"));
    }
}
