//! Row filters: what they leave, and that no program or answer does harm.

use redoubt_page::filter::{COUNTED, Comparison, DROP, KEEP, LESS, RowFilter, RowLayout, Test};
use redoubt_page::{Op, Page, PageId, PageKind, apply_op};

use crate::seeded::Seeded;

const KIND: PageKind = PageKind::new(7);

/// Rows whose first field is below five, without their second. A tag is its field's length.
fn below_five(on_pass: u8) -> Option<RowFilter> {
    let lengths = std::array::from_fn(|tag| if tag < 9 { tag as u8 } else { COUNTED });
    let test = Test {
        field: 0,
        tags: 1..=8,
        comparison: Comparison::Signed,
        operand: vec![5],
        passing: LESS,
        on_pass,
        on_fail: DROP,
    };
    RowFilter::new(RowLayout { kind: KIND, header_bytes: 2, lengths }, vec![test], vec![1])
}

fn page(items: &[&[u8]]) -> Page {
    let mut page = Page::absent(PageId::new(1));
    apply_op(&mut page, &Op::Initialise { kind: KIND, special: &[] }).expect("a page");
    for (slot, bytes) in (0..).zip(items) {
        apply_op(&mut page, &Op::InsertItem { slot, bytes, shift: false }).expect("it fits");
    }
    page
}

/// Passing, failing, NULL, no row, of another tag, without the field.
const ITEMS: [&[u8]; 6] =
    [&[8, 8, 1, 0xff, 2, 1, 1], &[8, 8, 1, 5], &[8, 8, 0], &[3], &[8, 8, 9, 1, 7], &[8, 8]];

#[test]
fn rows_go_only_when_they_surely_fail() {
    let (filter, mut rows) = (below_five(KEEP).expect("sound"), Vec::new());
    assert!(!filter.run(&page(&[ITEMS[0], &[8, 8, 4, 1]]), &mut rows), "a field is cut short");
    assert!(!filter.run(&Page::absent(PageId::new(1)), &mut rows));
    assert!(filter.run(&page(&ITEMS), &mut rows));
    let left = page(&[&[8, 8, 1, 0xff, 0], &[0], &[0], &[0], ITEMS[4], ITEMS[5]]);
    assert!(filter.page_of(PageId::new(1), &rows) == Some(left));
    assert_eq!([0, 1].map(below_five), [None, None], "a loop, and a jump beyond the end");
}

#[test]
fn damaged_programs_and_answers_never_panic() {
    let (mut seeded, mut program, page) = (Seeded::new(1), Vec::new(), page(&ITEMS));
    below_five(KEEP).expect("sound").encode(&mut program);
    assert_eq!(RowFilter::decode(&program), below_five(KEEP));
    for _ in 0..20_000 {
        let (mut bytes, mut rows) = (program.clone(), Vec::new());
        for at in [seeded.below(12), program.len() - 1 - seeded.below(13)] {
            bytes[at] = seeded.next() as u8 >> seeded.below(8);
        }
        let Some(filter) = RowFilter::decode(&bytes).filter(|filter| filter.run(&page, &mut rows)) else {
            continue;
        };
        assert!(filter.page_of(page.page_id(), &rows).is_some());
        rows.insert(seeded.below(rows.len()), seeded.next() as u8);
        filter.page_of(page.page_id(), &rows);
    }
}
