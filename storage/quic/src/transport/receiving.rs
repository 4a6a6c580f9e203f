//! The receive threads. Each has its own socket, and receives, runs timers and connects for its own nodes.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use redoubt_io::{SocketWatch, block_on_with_poll};
use redoubt_protocol::{Message, SendPacing};

use super::{INLINE_COMPRESSION_BYTES, TransportShared, batches_per_round_trip};
use crate::addresses::Resolver;
use crate::queues::MAIN_RECEIVE_THREAD;
use crate::socket::{IncomingDatagrams, OutgoingDatagrams};

/// How long a transport that is stopping waits for a node's connections in order to close them.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the writer sends the volume durable LSN (VDL) and the read floor to the storage nodes if they have
/// changed, and checks whether it has been fenced.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The number of ticks after which requests that have made no progress are resent.
const TICKS_PER_RESEND: u32 = 4;

thread_local! {
    /// The transport whose responses this thread is processing. The pointer is only compared.
    static RECEIVING_FOR: Cell<*const TransportShared> = const { Cell::new(std::ptr::null()) };
}

impl TransportShared {
    /// Makes a receive thread collect the volume's outgoing messages.
    pub(super) fn notify_receive_thread(&self) {
        self.is_receive_thread_notified.store(true, Ordering::Release);
        // The thread that has delivered an acknowledgement sends the next batch itself.
        if !std::ptr::eq(RECEIVING_FOR.get(), self) {
            self.receive_thread_wakers[MAIN_RECEIVE_THREAD].wake();
        }
    }

    /// Runs a receive thread until the transport stops, and then closes its connections.
    pub(super) fn run_receive_thread(&self, thread: usize, resolver: Resolver) {
        if let Err(error) = ReceiveLoop::run(self, thread, resolver) {
            self.receiver.fail(format!("the network failed: {error}"));
        }
        let mut queues = self.queues.lock();
        for at in queues.nodes_of_thread(thread) {
            let (mut borrowed, timeout) =
                (queues.borrow_to_receive(at, None), Instant::now() + CLOSE_TIMEOUT);
            while borrowed.is_none()
                && !self.connections_returned.wait_until(&mut queues, timeout).timed_out()
            {
                borrowed = queues.borrow_to_receive(at, None);
            }
            if let Some(mut connections) = borrowed {
                MutexGuard::unlocked(&mut queues, || connections.close(&self.sockets[thread]));
                queues.give_back(at, connections, None, self.send_pacing());
            }
        }
    }
}

/// The state of a receive thread.
struct ReceiveLoop<'a> {
    shared: &'a TransportShared,
    /// The index of the thread, and of its socket.
    thread: usize,
    resolver: Resolver,
    socket_watch: SocketWatch,
    incoming: IncomingDatagrams,
    outgoing: OutgoingDatagrams,
    messages: Vec<Message>,
    next_tick_at: Instant,
    tick_count: u32,
}

impl ReceiveLoop<'_> {
    fn run(shared: &TransportShared, thread: usize, resolver: Resolver) -> io::Result<()> {
        let mut listener = ReceiveLoop {
            shared,
            thread,
            resolver,
            socket_watch: SocketWatch::new(&shared.sockets[thread].udp)?,
            incoming: IncomingDatagrams::default(),
            outgoing: OutgoingDatagrams::default(),
            messages: Vec::new(),
            next_tick_at: Instant::now(),
            tick_count: 0,
        };
        let waker = &shared.receive_thread_wakers[thread];
        block_on_with_poll(poll_fn(|context| {
            // A notification that arrives while responses are processed is seen by `send`, and needs no further
            // iteration.
            waker.take();
            RECEIVING_FOR.set(shared);
            let is_tick = listener.receive(context);
            RECEIVING_FOR.set(std::ptr::null());
            waker.register(context.waker());
            listener.send(context, is_tick);
            if shared.is_stopped.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        }))
    }

    /// Processes datagrams and timers, and delivers the messages. Returns whether a tick is due.
    fn receive(&mut self, context: &mut Context<'_>) -> bool {
        let (shared, thread) = (self.shared, self.thread);
        if self.socket_watch.take_readable(context) {
            shared.sockets[thread].receive(&mut self.incoming);
        }
        self.outgoing.select_socket(thread);
        let now = Instant::now();
        let is_tick = now >= self.next_tick_at;
        let mut queues = shared.queues.lock();
        queues.receive_thread_wake_times[thread] = None;
        self.incoming.datagrams.drain(..).for_each(|datagram| queues.queue_datagram(thread, datagram));
        for at in queues.nodes_of_thread(thread) {
            // A tick polls every node, so that idle connections are also checked against the allowlist.
            let Some(mut connections) = queues.borrow_to_receive(at, (!is_tick).then_some(now)) else {
                continue;
            };
            MutexGuard::unlocked(&mut queues, || {
                // A sender may have used the connections since `now`, and their clock must not go back.
                let now = Instant::now();
                connections.receive(
                    now,
                    &shared.receiver,
                    &self.resolver,
                    &mut self.outgoing,
                    &mut self.messages,
                );
            });
            queues.give_back(at, connections, None, shared.send_pacing());
        }
        drop(queues);
        if !self.messages.is_empty() {
            shared.receiver.deliver(&mut self.messages);
        }
        is_tick
    }

    fn send(&mut self, context: &mut Context<'_>, is_tick: bool) {
        let (shared, now) = (self.shared, Instant::now());
        if is_tick {
            (self.next_tick_at, self.tick_count) = (now + TICK_INTERVAL, self.tick_count.wrapping_add(1));
        }
        let ticks_volume = is_tick && self.thread == MAIN_RECEIVE_THREAD;
        if ticks_volume {
            shared.receiver.tick(self.tick_count.is_multiple_of(TICKS_PER_RESEND));
        }
        let mut queues = shared.queues.lock();
        if ticks_volume {
            shared.max_batches_in_flight.store(batches_per_round_trip(&mut queues), Ordering::Relaxed);
        }
        if queues.next_slow_segment_send_at.take_if(|trail_at| *trail_at <= now).is_some() {
            queues.schedule_drain(SendPacing::RemainingSegments);
        }
        if shared.is_receive_thread_notified.swap(false, Ordering::AcqRel) || ticks_volume {
            queues.schedule_drain(if ticks_volume { SendPacing::All } else { shared.send_pacing() });
        }
        shared.send_queued(&mut queues, INLINE_COMPRESSION_BYTES, &mut self.outgoing);
        let (others, deadline) =
            (queues.take_threads_to_wake(), queues.deadline(self.thread, self.next_tick_at));
        queues.receive_thread_wake_times[self.thread] = Some(deadline);
        drop(queues);
        self.outgoing.send(&shared.sockets);
        others.for_each(|thread| shared.receive_thread_wakers[thread].wake());
        self.socket_watch.arm(context, deadline);
    }
}
