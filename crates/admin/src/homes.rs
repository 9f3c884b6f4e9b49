//! The homes of tenants in `narthex admin status`.

use std::collections::BTreeMap;

use cluster::{ClusterMap, GroupId, Home};
use membership::home_share;
use model::text::Columns;
use proto::v1::Replication;

/// Maximum number of tenant names in one row. `--json` lists all.
const NAMES_MAX: usize = 10;

/// A paragraph in which tenants with equal homes share a row. Empty without homes.
pub(crate) fn table(map: &ClusterMap, replication: &Replication) -> String {
    let mut by_home = BTreeMap::<_, (&Home, Vec<&str>)>::new();
    for (tenant, home) in map.homes().iter() {
        let (_, tenants) = by_home.entry((&home.groups, &home.next, &home.former)).or_insert((home, Vec::new()));
        tenants.push(tenant.as_str());
    }
    let mut rows = vec![["HOME", "FULL", "CHANGE", "TENANTS"].map(str::to_owned)];
    for (home, tenants) in by_home.into_values() {
        let full = home_share(home, replication).map_or("-".to_owned(), |share| format!("{:.0} %", 100.0 * share));
        let change = match &home.next {
            Some(next) => format!("moving to {}", name_groups(next)),
            None if home.former.is_empty() => "-".to_owned(),
            None => format!("queries still use {}", name_groups(&home.former)),
        };
        let names = match tenants.split_at_checked(NAMES_MAX) {
            Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
            _ => tenants.join(", "),
        };
        rows.push([name_groups(&home.groups), full, change, names]);
    }
    if rows.len() > 1 { format!("\n{}", Columns::NARROW.table(&rows)) } else { String::new() }
}

fn name_groups<'a>(groups: impl IntoIterator<Item = &'a GroupId>) -> String {
    match Vec::from_iter(groups.into_iter().map(GroupId::to_string)).as_slice() {
        [] => "all groups".to_owned(),
        [one] => format!("group {one}"),
        several => format!("groups {}", several.join(",")),
    }
}
