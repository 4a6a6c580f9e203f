//! The encoding of appends and reads. Each has two forms that share a header.

use redoubt_page::filter::RowFilter;

use super::*;

pub(super) fn write_append(
    w: &mut Encoder<'_>,
    m: &Append,
    records: Option<&SharedBytes>,
) -> Option<SharedBytes> {
    write_epochs(w, m.epochs);
    [m.vdl, m.pg_tail, m.read_floor].into_iter().for_each(|l| w.lsn(l));
    records.cloned()
}

pub(super) fn write_page_request(w: &mut Encoder<'_>, m: &ReadPage) {
    w.u64(m.request.get());
    write_epochs(w, m.epochs);
    w.u64(m.page.get());
    w.lsn(m.read_point);
    w.lsn(m.pg_tail);
}

pub(super) fn write_range_request(w: &mut Encoder<'_>, m: &ReadRange) -> Option<SharedBytes> {
    write_page_request(w, &m.first_page_request);
    w.u64(m.page_mask);
    if m.reply_format != RangeReplyFormat::Pages {
        w.bool(m.reply_format == RangeReplyFormat::Images);
        return None;
    }
    let mut program = Vec::new();
    m.filter.as_ref()?.encode(&mut program);
    Some(program.into())
}

pub(super) fn read_append_header(to: Address, r: &mut Decoder<'_>) -> Result<Append, DecodeError> {
    Ok(Append {
        to,
        epochs: read_epochs(r)?,
        vdl: r.lsn()?,
        pg_tail: r.lsn()?,
        read_floor: r.lsn()?,
        batch: None,
    })
}

pub(super) fn read_append(
    to: Address,
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Message, DecodeError> {
    let head = read_append_header(to, r)?;
    Ok(Message::Append(Append { batch: read_batch(r, body)?, ..head }))
}

pub(super) fn read_compressed_append(
    to: Address,
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Message, DecodeError> {
    Ok(Message::CompressedAppend(Box::new(CompressedAppend {
        header: read_append_header(to, r)?,
        compressed_blocks: read_rest(r, body)?,
    })))
}

pub(super) fn read_page_request(to: Address, r: &mut Decoder<'_>) -> Result<ReadPage, DecodeError> {
    let (request, epochs, page) = (r.request_id()?, read_epochs(r)?, read_page_id(r)?);
    Ok(ReadPage { to, request, epochs, page, read_point: r.lsn()?, pg_tail: r.lsn()? })
}

pub(super) fn read_range_request(
    kind: u8,
    to: Address,
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Message, DecodeError> {
    let (first_read, page_mask) = (read_page_request(to, r)?, r.u64()?);
    if page_mask & 1 == 0 {
        return Err(DecodeError::OutOfRange { field: "wanted pages", value: page_mask });
    }
    if kind == 27 {
        let reply_format =
            if r.bool("with images")? { RangeReplyFormat::Images } else { RangeReplyFormat::Digests };
        return Ok(Message::ReadRange(ReadRange {
            first_page_request: first_read,
            page_mask,
            filter: None,
            reply_format,
        }));
    }
    let program = read_rest(r, body)?;
    let unsound = DecodeError::OutOfRange { field: "row filter", value: program.len() as u64 };
    let filter = (!program.is_empty()).then(|| RowFilter::decode(&program).map(Arc::new).ok_or(unsound));
    Ok(Message::ReadRange(ReadRange {
        first_page_request: first_read,
        page_mask,
        filter: filter.transpose()?,
        reply_format: RangeReplyFormat::Pages,
    }))
}
