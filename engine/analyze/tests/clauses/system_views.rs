//! Checks that each system view's query yields the columns declared for the view in the catalogs.

use crate::analyze_with_search_path;
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{CatalogView, MemoryCatalog, RelKind, Relation};

/// Describes the mismatch in a view, if any.
fn column_mismatch(catalog: &MemoryCatalog, view: CatalogView<'_>, relation: &Relation) -> Option<String> {
    let text = relation.view_definition().expect("a view has a query");
    let query = match analyze_with_search_path(catalog, text, &[11, relation.namespace]) {
        Ok((query, _)) => query,
        Err(error) => return Some(format!("{}: {}", relation.name, error.message())),
    };
    let name = |oid| view.format_type(oid, None, &[11]).unwrap();
    let found: Vec<String> =
        query.target_list.iter().filter(|e| !e.junk).map(|e| name(e.expr.ty().type_oid)).collect();
    let declared: Vec<String> = relation.desc.attrs.iter().map(|a| name(a.type_oid)).collect();
    (found != declared).then(|| {
        let wrong = found.iter().zip(&declared).zip(relation.desc.attrs.iter()).filter(|((f, d), _)| f != d);
        let wrong: Vec<String> = wrong.map(|((f, d), a)| format!("{} {f} not {d}", a.name)).collect();
        format!("{} ({} columns of {}): {}", relation.name, found.len(), declared.len(), wrong.join(", "))
    })
}

#[test]
fn system_view_columns_match_declared_types() {
    let catalog = MemoryCatalog::new();
    let view = catalog.view();
    let classes: Vec<PgClass> = view.scan().unwrap();
    let mut complaints = Vec::new();
    let mut count = 0;
    for class in classes.iter().filter(|class| class.relkind == RelKind::View) {
        let relation = view.relation_by_oid(class.oid).unwrap().unwrap();
        complaints.extend(column_mismatch(&catalog, view, &relation));
        count += 1;
    }
    assert!(count > 135, "{count} views");
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}
