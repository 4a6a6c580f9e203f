//! Tests the output of row filters, and that no program or response causes a panic.

use redoubt_page::filter::{
    Comparison, DROP_ROW_JUMP_TARGET, FieldRole, FieldTest, Group, KEEP_ROW_JUMP_TARGET,
    LENGTH_PREFIXED_MARKER, OUTCOME_LESS_BIT, PageAggregation, RowFilter, RowLayout,
};
use redoubt_page::{Op, Page, PageId, PageKind, apply_op};

use crate::seeded::SeededRng;

const PAGE_KIND: PageKind = PageKind::new(7);

/// A filter that keeps rows whose first field is below five, and omits their second field. In these test rows, a
/// field's tag (type byte) equals the length of its value.
fn below_five_filter(pass_target: u8) -> Option<RowFilter> {
    let value_lengths = std::array::from_fn(|tag| if tag < 9 { tag as u8 } else { LENGTH_PREFIXED_MARKER });
    let test = FieldTest {
        field_index: 0,
        comparable_tags: 1..=8,
        comparison: Comparison::SignedInteger,
        operand: vec![5],
        passing_outcome_mask: OUTCOME_LESS_BIT,
        jump_target_on_pass: pass_target,
        jump_target_on_fail: DROP_ROW_JUMP_TARGET,
    };
    RowFilter::new(
        RowLayout { kind: PAGE_KIND, header_bytes: 2, value_length_by_tag: value_lengths },
        vec![test],
        vec![1],
    )
}

fn page(items: &[&[u8]]) -> Page {
    page_with_special(&[], items)
}

fn page_with_special(special: &[u8], items: &[&[u8]]) -> Page {
    let mut page = Page::never_written(PageId::new(1));
    apply_op(&mut page, &Op::Initialise { kind: PAGE_KIND, special }).expect("a page");
    for (slot, bytes) in (0..).zip(items) {
        apply_op(&mut page, &Op::InsertItem { slot, bytes, shifts_slots: false }).expect("it fits");
    }
    page
}

/// The rows for the filter tests. In order: one that passes, one that fails, one with a NULL field, one too short to be
/// a row, one whose field has another type tag, and one without the field.
const ITEMS: [&[u8]; 6] =
    [&[8, 8, 1, 0xff, 2, 1, 1], &[8, 8, 1, 5], &[8, 8, 0], &[3], &[8, 8, 9, 1, 7], &[8, 8]];

#[test]
fn a_page_filter_drops_only_rows_that_definitely_fail_its_condition() {
    let (filter, mut rows) = (below_five_filter(KEEP_ROW_JUMP_TARGET).expect("sound"), Vec::new());
    assert!(!filter.filter_page(&page(&[ITEMS[0], &[8, 8, 4, 1]]), &mut rows), "a field is cut short");
    assert!(!filter.filter_page(&Page::never_written(PageId::new(1)), &mut rows));
    assert!(filter.filter_page(&page(&ITEMS), &mut rows));
    let left = page(&[&[8, 8, 1, 0xff, 0], &[0], &[0], &[0], ITEMS[4], ITEMS[5]]);
    assert!(filter.page_from_filtered_rows(PageId::new(1), &rows) == Some(left));
    assert_eq!([0, 1].map(below_five_filter), [None, None], "a loop, and a jump beyond the end");
}

#[test]
fn damaged_row_filters_and_responses_cause_no_panic() {
    let (mut seeded, mut program, page) = (SeededRng::new(1), Vec::new(), page(&ITEMS));
    below_five_filter(KEEP_ROW_JUMP_TARGET).expect("sound").encode(&mut program);
    assert_eq!(RowFilter::decode(&program), below_five_filter(KEEP_ROW_JUMP_TARGET));
    for _ in 0..20_000 {
        let (mut bytes, mut rows) = (program.clone(), Vec::new());
        for at in [seeded.random_below(12), program.len() - 1 - seeded.random_below(13)] {
            bytes[at] = seeded.next() as u8 >> seeded.random_below(8);
        }
        let Some(filter) = RowFilter::decode(&bytes).filter(|filter| filter.filter_page(&page, &mut rows))
        else {
            continue;
        };
        assert!(filter.page_from_filtered_rows(page.page_id(), &rows).is_some());
        rows.insert(seeded.random_below(rows.len()), seeded.next() as u8);
        filter.page_from_filtered_rows(page.page_id(), &rows);
    }
}

/// Aggregates rows that have a single field. For each group, returns made-up values with the group's minimum, maximum
/// and sum. A number that the filter does not sum is represented by its tag (type byte).
fn aggregate_rows(role: FieldRole, flags: u8, fields: &[&[u8]]) -> Option<Vec<Vec<i64>>> {
    let layout = RowLayout {
        kind: PAGE_KIND,
        header_bytes: 0,
        value_length_by_tag: std::array::from_fn(
            |tag| if tag < 9 { tag as u8 } else { LENGTH_PREFIXED_MARKER },
        ),
    };
    let filter = RowFilter::new(layout, Vec::new(), vec![1])?
        .with_aggregation(PageAggregation { aggregatable_page_flags: 2, roles: vec![role] })?;
    let (mut program, mut rows) = (Vec::new(), Vec::new());
    filter.encode(&mut program);
    assert!(RowFilter::decode(&program)?.filter_page(&page_with_special(&[flags], fields), &mut rows));
    let page = filter.page_from_filtered_rows(PageId::new(1), &rows).filter(Group::is_aggregated_page)?;
    let stand_ins = |group: Group<&[u8]>| {
        let value = |at| {
            group
                .totals
                .first()
                .map_or(group.row[0].into(), |total| total.synthetic_value(at, group.row_count))
        };
        (0..group.row_count).map(value).collect()
    };
    page.items().map(|(_, item)| Group::decode(item).map(stand_ins)).collect()
}

#[test]
fn pushed_down_aggregation_computes_count_sum_min_and_max_per_group() {
    let check = |role, fields: &[&[u8]], expect: &[&[i64]]| {
        assert_eq!(aggregate_rows(role, 3, fields).expect("folded"), expect);
        assert_eq!(aggregate_rows(role, 1, fields), None, "without the flag");
    };
    check(
        FieldRole::SummedInteger,
        &[&[1, 0xfd], &[0], &[1, 9], &[1, 0xfe], &[0], &[1, 0xff], &[1, 0xfe]],
        &[&[-3, 9, -1, -2, -2], &[0, 0]],
    );
    check(FieldRole::SummedInteger, &[&[8, 0, 0, 0, 0, 0, 0, 0, 0x7f], &[1, 2], &[1, 1]], &[&[8], &[1, 2]]);
    check(FieldRole::GroupKey, &[&[1, 7], &[1, 8], &[1, 7]], &[&[1, 1], &[1]]);
    // 12.50, -0.01, 20000.00 and 0.00; then 1.0, and NaN.
    let decimals: [&[u8]; 6] = [
        &[9, 6, 0x10, 0, 0, 12, 0x13, 0x88],
        &[9, 4, 0x11, 0xff, 0, 100],
        &[9, 4, 0x10, 1, 0, 2],
        &[9, 2, 0x10, 0],
        &[9, 4, 0x08, 0, 0, 1],
        &[9, 2, 2, 0],
    ];
    check(FieldRole::SummedDecimal, &decimals, &[&[-1, 2_000_000, 625, 625], &[9], &[9]]);
}

#[test]
fn aggregating_random_fields_never_panics() {
    let mut seeded = SeededRng::new(2);
    for _ in 0..20_000 {
        let mut field = || {
            let length = seeded.random_below(14);
            let bytes = Vec::from_iter((0..length).map(|_| seeded.next() as u8 >> seeded.random_below(8)));
            [if length < 9 { vec![length as u8] } else { vec![9, length as u8] }, bytes].concat()
        };
        let fields = [(); 4].map(|()| field());
        for role in [FieldRole::SummedInteger, FieldRole::SummedDecimal] {
            let groups = aggregate_rows(role, 2, &fields.each_ref().map(Vec::as_slice)).expect("folded");
            assert_eq!(groups.concat().len(), 4);
        }
    }
}
