//! The manual's table of budgets is that of the plan.

use limits::{MemoryPlan, MemoryPurpose, MemoryRole};

const PAGE: &str = "../../docs/reference/limits.md";
const ROLES: [MemoryRole; 7] = [
    MemoryRole::Compactor,
    MemoryRole::Distributor,
    MemoryRole::Ingester,
    MemoryRole::Querier,
    MemoryRole::Ruler,
    MemoryRole::Scraper,
    MemoryRole::Store,
];
const LIMITS_MIB: [u64; 3] = [512, 4 << 10, 32 << 10];

/// The cells of a row, up to its description.
fn row(purpose: MemoryPurpose) -> String {
    let roles = Vec::from_iter(ROLES.into_iter().filter(|role| MemoryPlan::new(None, *role).has(purpose)));
    let names = Vec::from_iter(roles.iter().map(|role| format!("{role:?}").to_lowercase()));
    let mut row = format!("| `{}` | {} |", purpose.name(), names.join(", "));
    for limit_mib in LIMITS_MIB {
        let mib = |role| (MemoryPlan::new(Some(limit_mib << 20), role).bytes_max(purpose) + (1 << 19)) >> 20;
        let in_all = mib(MemoryRole::All);
        row += &match roles.iter().map(|role| mib(*role)).find(|alone| *alone != in_all) {
            Some(alone) => format!(" {in_all} ({alone}) |"),
            None => format!(" {in_all} |"),
        };
    }
    row
}

#[test]
fn the_manual_lists_the_plan_of_each_role() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let listed = page.lines().skip_while(|line| !line.starts_with("| budget |")).skip(2);
    let listed = Vec::from_iter(listed.take_while(|line| line.starts_with('|')));
    let rows = MemoryPurpose::ALL.map(row);
    let is_same = listed.len() == rows.len() && listed.iter().zip(&rows).all(|(line, row)| line.starts_with(row));
    assert!(is_same, "the rows in docs/reference/limits.md must begin:\n{}", rows.join("\n"));
}
