//! The trace of a run, with one line per event.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use redoubt_protocol::Message;

/// The destination of a run's trace.
#[derive(Debug, Default)]
pub enum Trace {
    /// Discards the trace.
    #[default]
    Off,
    /// Keeps up to the given number of the newest lines in memory.
    Memory(usize, RefCell<VecDeque<String>>),
    /// Writes all lines to a file. Major events of hosts, writers and the network also go to standard output.
    File(RefCell<BufWriter<File>>),
}

impl Trace {
    /// Creates a trace that keeps the newest `lines` lines in memory.
    pub fn in_memory(lines: usize) -> Trace {
        Trace::Memory(lines, RefCell::default())
    }

    /// Creates a trace that writes all lines to a new file and prints the major events.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn to_file(path: &Path) -> io::Result<Trace> {
        Ok(Trace::File(RefCell::new(BufWriter::new(File::create(path)?))))
    }

    /// Whether the trace is enabled.
    pub fn is_on(&self) -> bool {
        !matches!(self, Trace::Off)
    }

    /// Records one event with its time, its actor and its description. If the trace goes to a file, events with
    /// `is_major` set are also printed to standard output.
    pub fn record(&self, now_us: u64, is_major: bool, who: &dyn fmt::Display, what: fmt::Arguments<'_>) {
        let line = || format!("{:>10.3} ms  {who:<10} {what}", now_us as f64 / 1000.0);
        match self {
            Trace::Off => {}
            Trace::Memory(most, kept) => {
                let mut kept = kept.borrow_mut();
                if kept.len() == *most {
                    kept.pop_front();
                }
                kept.push_back(line());
            }
            Trace::File(file) => {
                let line = line();
                if is_major {
                    println!("{line}");
                }
                writeln!(file.borrow_mut(), "{line}").expect("there is room for a trace");
            }
        }
    }

    /// Returns the lines kept in memory.
    pub fn retained_lines(&self) -> Vec<String> {
        match self {
            Trace::Memory(_, kept) => kept.borrow().iter().cloned().collect(),
            _ => Vec::new(),
        }
    }
}

/// Formats a message as a short summary.
pub struct MessageSummary<'a>(pub &'a Message);

impl fmt::Display for MessageSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.0.address();
        write!(f, "g{}/s{} ", address.pg.get(), address.segment.get())?;
        match self.0 {
            Message::Append(m) => {
                write!(f, "Append e{} vdl {} tail {}", m.epochs.volume, m.vdl, m.pg_tail)?;
                match &m.batch {
                    Some(b) => write!(f, " records {}..{}", b.summary().first_lsn(), b.summary().last_lsn()),
                    None => f.write_str(" positions only"),
                }
            }
            Message::AppendAck(m) => write!(f, "AppendAck e{} scl {}", m.volume_epoch, m.scl),
            Message::Rejected(m) => write!(f, "Rejected {:?}", m.reason),
            Message::ReadPage(m) => write!(f, "ReadPage {} at {} tail {}", m.page, m.read_point, m.pg_tail),
            Message::PageReply(_) => f.write_str("PageReply"),
            Message::ReadRange(m) => {
                write!(f, "ReadRange {} at {}", m.first_page_request.page, m.first_page_request.read_point)
            }
            Message::RangeReply(_) => f.write_str("RangeReply"),
            Message::CompressedAppend(_) => f.write_str("CompressedAppend"),
            Message::Seal(m) => write!(f, "Seal e{}", m.volume_epoch),
            Message::SealReport(m) => write!(
                f,
                "SealReport e{} scl {} vdl {} history e{}{}{}",
                m.volume_epoch,
                m.scl,
                m.persisted_vdl,
                m.history.epoch(),
                if m.is_undamaged { "" } else { " damaged" },
                if m.has_caught_up_once { "" } else { " joining" }
            ),
            Message::WriteHistory(m) => {
                write!(f, "WriteHistory e{} of e{}", m.history.epoch(), m.volume_epoch)
            }
            Message::HistoryWritten(m) => {
                write!(f, "HistoryWritten e{} of e{} scl {}", m.history_epoch, m.volume_epoch, m.scl)
            }
            Message::WriteMembership(m) => write!(f, "WriteMembership m{}", m.membership.epoch()),
            Message::MembershipWritten(m) => write!(f, "MembershipWritten m{}", m.membership_epoch),
            Message::CreateSegment(m) => write!(f, "CreateSegment e{}", m.volume_epoch),
            Message::FetchRecords(m) => write!(f, "FetchRecords {}..{}", m.after_lsn, m.upto_lsn),
            Message::Records(m) => match &m.batch {
                Some(b) => write!(f, "Records {}..{}", b.summary().first_lsn(), b.summary().last_lsn()),
                None => f.write_str("Records none"),
            },
            Message::GapFill(m) => {
                let b = m.batch.summary();
                write!(
                    f,
                    "GapFill e{} {:?} records {}..{}",
                    m.epochs.volume,
                    m.source,
                    b.first_lsn(),
                    b.last_lsn()
                )
            }
            Message::GapRequest(m) => {
                write!(f, "GapRequest e{} from s{} above {}", m.epochs.volume, m.requesting_segment, m.scl)
            }
            Message::StatusRequest(_) => f.write_str("StatusRequest"),
            Message::SegmentLookup(_) => f.write_str("SegmentLookup"),
            Message::SegmentLookupReply(_) => f.write_str("SegmentLookupReply"),
            Message::Status(m) => write!(f, "Status e{} h{} scl {}", m.volume_epoch, m.history_epoch, m.scl),
            Message::ImageRequest(m) => {
                write!(f, "ImageRequest at {} from page {}", m.read_point, m.first_page)
            }
            Message::TransferredPages(m) => {
                write!(
                    f,
                    "Images at {} tail {} from page {}",
                    m.read_point, m.last_group_record_lsn, m.first_page
                )
            }
        }
    }
}
