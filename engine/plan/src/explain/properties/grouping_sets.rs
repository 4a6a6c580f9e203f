//! The EXPLAIN properties of grouping sets: the keys of the hash tables, then those of each sorted pass.

use super::Property;
use crate::aggregate::GroupingSets;

/// Returns the properties of the grouping sets. `keys` holds the printed text of each of the node's keys.
pub(super) fn grouping_set_properties(sets: &GroupingSets, keys: &[String]) -> Vec<(&'static str, Property)> {
    let texts = |numbers: &[usize]| Vec::from_iter(numbers.iter().map(|key| keys[*key].clone()));
    let (mut lines, mut passes) = (Vec::new(), Vec::new());
    for (_, numbers) in &sets.hashed_sets {
        lines.push(format!("Hash Key: {}", texts(numbers).join(", ")));
        let lists = Property::ItemList("Hash Key", vec![Property::List(texts(numbers))]);
        passes.push(Property::Object(vec![("Hash Keys", lists)]));
    }
    for (at, round) in sets.sorted_passes.iter().enumerate() {
        let (order, mut fields, mut lists) = (texts(&round.key_indexes), Vec::new(), Vec::new());
        let indent = if at > 0 { "  " } else { "" };
        if at > 0 {
            lines.push(format!("Sort Key: {}", order.join(", ")));
            fields.push(("Sort Key", Property::List(order.clone())));
        }
        for &(_, width) in &round.grouping_sets_and_key_counts {
            let shown = if width == 0 { "()".to_owned() } else { order[..width].join(", ") };
            lines.push(format!("{indent}Group Key: {shown}"));
            lists.push(Property::List(order[..width].to_vec()));
        }
        fields.push(("Group Keys", Property::ItemList("Group Key", lists)));
        passes.push(Property::Object(fields));
    }
    let all =
        lines.into_iter().map(Property::TextFormatLine).chain([Property::ItemList("Grouping Set", passes)]);
    all.map(|property| ("Grouping Sets", property)).collect()
}
