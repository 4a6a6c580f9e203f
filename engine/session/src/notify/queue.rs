//! Committed notifications that some listener has not read yet (see the README).
//!
//! Each notification is stored once, in its channel, with a sequence number that orders it across all channels. A
//! listener has a read position in each of its channels, so a listener that does not read only causes a backlog in the
//! channels that it listens on.

use redoubt_functions::Oid;
use redoubt_page::Lsn;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The process ID of a placeholder listener that represents the listeners moving here from another instance. No session
/// has this ID.
const PLACEHOLDER_LISTENER_PID: i32 = 0;

/// A database OID and a channel name.
type ChannelKey = (Oid, Arc<str>);

/// A position in the global order of notifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePosition(u64);

/// A notification, without its channel.
#[derive(Clone, Debug)]
pub(super) struct Notification {
    /// The process ID of the sending session.
    pub sender_pid: i32,
    pub payload: Arc<str>,
    pub commit_lsn: Lsn,
}

/// The queue of committed notifications, organised by channel. It has only the channels that have listeners. Listeners
/// are identified by their process IDs.
#[derive(Default)]
pub(super) struct NotificationQueue {
    channels: FxHashMap<ChannelKey, Channel>,
    listeners: FxHashMap<i32, Listener>,
    /// The position that the next notification will get.
    next_position: QueuePosition,
    /// The memory used by all entries.
    used_bytes: usize,
    /// Whether all notifications are retained for listeners that are moving here from another instance.
    /// [`PLACEHOLDER_LISTENER_PID`] then listens on every channel that is notified.
    retains_for_moved_listeners: bool,
}

#[derive(Default)]
struct Channel {
    entries: VecDeque<Entry>,
    /// The listeners that have read all entries.
    caught_up_listeners: FxHashSet<i32>,
    /// The listeners that have unread entries, each with the position of its first one.
    lagging_listeners: FxHashMap<i32, QueuePosition>,
}

struct Entry {
    position: QueuePosition,
    /// The number of listeners that have not read the entry yet.
    remaining_reader_count: usize,
    notification: Notification,
}

#[derive(Default)]
struct Listener {
    channels: BTreeSet<ChannelKey>,
    /// The channels with unread entries, keyed by the position of the first unread entry in each.
    unread_channels: BTreeMap<QueuePosition, ChannelKey>,
}

impl NotificationQueue {
    pub fn bytes(&self) -> usize {
        // No session is charged for the placeholder listener's channels.
        self.used_bytes
            + self.channel_count(PLACEHOLDER_LISTENER_PID) * super::BYTES_PER_LISTENED_CHANNEL as usize
    }

    /// Retains all notifications pushed from now on, for [`Self::listen_and_replay_retained`].
    pub fn start_retaining_notifications(&mut self) {
        self.stop_retaining_notifications();
        self.retains_for_moved_listeners = true;
    }

    pub fn stop_retaining_notifications(&mut self) {
        self.retains_for_moved_listeners = false;
        self.unlisten_all(PLACEHOLDER_LISTENER_PID);
    }

    /// Like [`Self::listen`], but a new listener first receives the channel's retained notifications.
    pub fn listen_and_replay_retained(&mut self, process_id: i32, key: ChannelKey) {
        let retained = self
            .channels
            .get_mut(&key)
            .and_then(|channel| Some((*channel.lagging_listeners.get(&PLACEHOLDER_LISTENER_PID)?, channel)));
        let Some((position, channel)) = retained else { return self.listen(process_id, key) };
        let listener = self.listeners.entry(process_id).or_default();
        if listener.channels.insert(key.clone()) {
            listener.unread_channels.insert(position, key);
            channel.lagging_listeners.insert(process_id, position);
            let first = channel.index_of(position);
            channel.entries.range_mut(first..).for_each(|entry| entry.remaining_reader_count += 1);
        }
    }

    /// Adds a listener to a channel. It receives the notifications pushed from now on.
    pub fn listen(&mut self, process_id: i32, key: ChannelKey) {
        if self.listeners.entry(process_id).or_default().channels.insert(key.clone()) {
            self.channels.entry(key).or_default().caught_up_listeners.insert(process_id);
        }
    }

    /// Removes a listener from a channel, discarding the notifications that it has not read.
    pub fn unlisten(&mut self, process_id: i32, key: &ChannelKey) {
        let Some(listener) = self.listeners.get_mut(&process_id) else { return };
        if !listener.channels.remove(key) {
            return;
        }
        let channel = self.channels.get_mut(key).expect("a channel stays while it has listeners");
        channel.caught_up_listeners.remove(&process_id);
        if let Some(position) = channel.lagging_listeners.remove(&process_id) {
            listener.unread_channels.remove(&position);
            let first = channel.index_of(position);
            channel.entries.range_mut(first..).for_each(|entry| entry.remaining_reader_count -= 1);
            self.used_bytes -= channel.drop_fully_read_entries();
        }
        if channel.listener_count() == 0 {
            self.channels.remove(key);
        }
        if listener.channels.is_empty() {
            self.listeners.remove(&process_id);
        }
    }

    pub fn unlisten_all(&mut self, process_id: i32) {
        for key in self.channels_of(process_id) {
            self.unlisten(process_id, &key);
        }
    }

    pub fn channel_count(&self, process_id: i32) -> usize {
        self.listeners.get(&process_id).map_or(0, |listener| listener.channels.len())
    }

    /// Returns a listener's channels, ordered by name.
    pub fn channels_of(&self, process_id: i32) -> Vec<ChannelKey> {
        self.listeners.get(&process_id).iter().flat_map(|listener| &listener.channels).cloned().collect()
    }

    pub fn listeners_of(&self, key: &ChannelKey) -> impl Iterator<Item = i32> {
        let channel = self.channels.get(key).into_iter();
        channel
            .flat_map(|channel| channel.caught_up_listeners.iter().chain(channel.lagging_listeners.keys()))
            .copied()
    }

    /// Appends a notification, unless its channel has no listeners.
    pub fn push(&mut self, key: &ChannelKey, sender_pid: i32, payload: &str, commit_lsn: Lsn) {
        if self.retains_for_moved_listeners {
            self.listen(PLACEHOLDER_LISTENER_PID, key.clone());
        }
        let Some(channel) = self.channels.get_mut(key) else { return };
        let position = self.next_position;
        self.next_position.0 += 1;
        // Draining takes time proportional to the capacity, even if the set is empty.
        if !channel.caught_up_listeners.is_empty() {
            for process_id in channel.caught_up_listeners.drain() {
                channel.lagging_listeners.insert(process_id, position);
                let listener = self.listeners.get_mut(&process_id).expect("a channel's listeners are known");
                let own_key = listener.channels.get(key).expect("a listener knows its channels");
                listener.unread_channels.insert(position, own_key.clone());
            }
        }
        let notification = Notification { sender_pid, payload: payload.into(), commit_lsn };
        let entry = Entry { position, remaining_reader_count: channel.listener_count(), notification };
        self.used_bytes += entry.bytes();
        channel.entries.push_back(entry);
    }

    /// Returns the end position of the queue, if the listener has unread notifications.
    pub fn end_position_if_unread(&self, process_id: i32) -> Option<QueuePosition> {
        self.listeners
            .get(&process_id)
            .filter(|listener| !listener.unread_channels.is_empty())
            .map(|_| self.next_position)
    }

    /// Returns the listener's next notifications before `end`, in order and with their channel names, until their size
    /// reaches `max_bytes`.
    pub fn read(
        &mut self,
        process_id: i32,
        end: QueuePosition,
        max_bytes: usize,
    ) -> Vec<(Arc<str>, Notification)> {
        let (mut read, mut read_bytes) = (Vec::new(), 0);
        let Some(listener) = self.listeners.get_mut(&process_id) else { return read };
        while read_bytes < max_bytes
            && let Some(first) = listener.unread_channels.first_entry().filter(|first| *first.key() < end)
        {
            let (position, key) = first.remove_entry();
            // No other channel has a notification for this listener before `run_end`.
            let run_end = listener.unread_channels.first_key_value().map_or(end, |(next, _)| end.min(*next));
            let channel = self.channels.get_mut(&key).expect("a channel stays while it has listeners");
            let mut index = channel.index_of(position);
            while read_bytes < max_bytes
                && let Some(entry) = channel.entries.get_mut(index).filter(|entry| entry.position < run_end)
            {
                entry.remaining_reader_count -= 1;
                read_bytes += entry.bytes() + key.1.len();
                read.push((key.1.clone(), entry.notification.clone()));
                index += 1;
            }
            if let Some(next) = channel.entries.get(index) {
                channel.lagging_listeners.insert(process_id, next.position);
                listener.unread_channels.insert(next.position, key);
            } else {
                channel.lagging_listeners.remove(&process_id);
                channel.caught_up_listeners.insert(process_id);
            }
            self.used_bytes -= channel.drop_fully_read_entries();
        }
        read
    }
}

impl Channel {
    fn listener_count(&self) -> usize {
        self.caught_up_listeners.len() + self.lagging_listeners.len()
    }

    fn index_of(&self, position: QueuePosition) -> usize {
        self.entries.partition_point(|entry| entry.position < position)
    }

    /// Drops the entries that all listeners have read, and returns their size. Listeners start at the end and read in
    /// order, so these entries are at the front.
    fn drop_fully_read_entries(&mut self) -> usize {
        let count = self.entries.iter().take_while(|entry| entry.remaining_reader_count == 0).count();
        let bytes = self.entries.drain(..count).map(|entry| entry.bytes()).sum();
        if self.entries.len() < self.entries.capacity() / 8 {
            self.entries.shrink_to(2 * self.entries.len());
        }
        bytes
    }
}

impl Entry {
    /// Returns the entry's memory size, including the payload's reference counts.
    fn bytes(&self) -> usize {
        size_of::<Entry>() + 2 * size_of::<usize>() + self.notification.payload.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channel_key(name: &str) -> ChannelKey {
        (1, name.into())
    }

    fn push(queue: &mut NotificationQueue, channel: &str, payload: &str) {
        queue.push(&channel_key(channel), 0, payload, Lsn::ZERO);
    }

    fn read(queue: &mut NotificationQueue, process_id: i32, max_bytes: usize) -> String {
        let read = queue.read(process_id, queue.next_position, max_bytes);
        Vec::from_iter(read.iter().map(|(channel, read)| format!("{channel}{}", read.payload))).join(" ")
    }

    #[test]
    fn a_notification_is_stored_once_until_its_last_listener_has_read_it() {
        let mut queue = NotificationQueue::default();
        push(&mut queue, "a", "0");
        assert_eq!(queue.bytes(), 0);
        (1..=100).for_each(|process_id| queue.listen(process_id, channel_key("a")));
        push(&mut queue, "a", "1");
        assert_eq!(queue.bytes(), 64 + 1);
        for process_id in 1..=100 {
            assert!(queue.bytes() > 0);
            assert_eq!(read(&mut queue, process_id, usize::MAX), "a1");
            assert_eq!(queue.end_position_if_unread(process_id), None);
        }
        assert_eq!(queue.bytes(), 0);
    }

    #[test]
    fn notifications_from_all_channels_are_read_in_the_order_sent() {
        let mut queue = NotificationQueue::default();
        for (process_id, channel) in [(1, "a"), (1, "b"), (1, "a"), (2, "b"), (2, "c")] {
            queue.listen(process_id, channel_key(channel));
        }
        for (number, channel) in ["a", "a", "b", "c", "a", "b"].into_iter().enumerate() {
            push(&mut queue, channel, &number.to_string());
        }
        assert_eq!(read(&mut queue, 1, 1), "a0");
        assert_eq!(read(&mut queue, 1, usize::MAX), "a1 b2 a4 b5");
        let end = queue.end_position_if_unread(2).expect("it has read nothing");
        push(&mut queue, "b", "6");
        assert_eq!(queue.read(2, end, usize::MAX).len(), 3);
        assert_eq!(read(&mut queue, 2, usize::MAX), "b6");
    }

    #[test]
    fn a_new_listener_can_replay_retained_notifications() {
        let mut queue = NotificationQueue::default();
        queue.listen(1, channel_key("a"));
        push(&mut queue, "a", "0");
        queue.start_retaining_notifications();
        for (channel, payload) in [("b", "1"), ("a", "2"), ("c", "3")] {
            push(&mut queue, channel, payload);
        }
        assert_eq!(read(&mut queue, 1, usize::MAX), "a0 a2");
        for channel in ["a", "b", "d"] {
            queue.listen_and_replay_retained(2, channel_key(channel));
        }
        queue.listen(3, channel_key("b"));
        push(&mut queue, "d", "4");
        queue.stop_retaining_notifications();
        push(&mut queue, "c", "5");
        assert_eq!(read(&mut queue, 2, usize::MAX), "b1 a2 d4");
        assert_eq!((queue.end_position_if_unread(3), queue.bytes(), queue.channels.len()), (None, 0, 3));
    }

    #[test]
    fn a_listener_retains_only_notifications_sent_while_it_listened() {
        let mut queue = NotificationQueue::default();
        queue.listen(1, channel_key("a"));
        queue.listen(3, (2, "a".into()));
        push(&mut queue, "a", "0");
        queue.listen(2, channel_key("a"));
        push(&mut queue, "a", "1");
        let bytes = queue.bytes();
        queue.unlisten(1, &channel_key("a"));
        assert_eq!((queue.bytes(), read(&mut queue, 1, usize::MAX)), (bytes / 2, String::new()));
        assert_eq!(read(&mut queue, 2, usize::MAX), "a1");
        push(&mut queue, "a", "2");
        assert_eq!(queue.end_position_if_unread(3), None);
        [2, 3].into_iter().for_each(|process_id| queue.unlisten_all(process_id));
        assert_eq!((queue.bytes(), queue.channels.len(), queue.listeners.len()), (0, 0, 0));
    }
}
