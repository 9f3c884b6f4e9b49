//! Which tenant reads which source.

use super::*;

impl Setup {
    /// Enables these tenants, which are the content of a YAML mapping.
    fn list_tenants(&self, tenants: &str) {
        let text = format!("{{enabled: true, default_tenant: main, tenants: {{{tenants}}}}}");
        self.1.set(Arc::new(config::tenants::parse_tenants(&text, "").unwrap()));
    }

    /// Writes a block of a source, with a series that names it.
    fn block_of(&self, layout: &str, source: &str) -> Ulid {
        let series = format!("of={source}");
        match layout {
            "mimir" => self.block(&format!("old/{source}"), "", &[(&series, &[1])], &[]),
            _ => self.block("old", &format!("tenant_id={source}"), &[(&series, &[1])], &[]),
        }
    }
}

/// The series that a tenant reads, and the warnings.
async fn read_by(store: &Store, tenant: &str) -> (String, String) {
    let tenant = TenantId::new(tenant).unwrap();
    let (found, warnings) = run(store, SelectRequest { tenant: tenant.clone(), ..request("m") }).await.unwrap();
    let query = LabelQuery { tenant, range: HOUR, matcher_sets: Vec::new(), limit: None };
    assert_eq!(store.view.label_values("of", query).await.unwrap().values.len(), found.len());
    (Vec::from_iter(found.into_keys()).join(" "), warnings)
}

async fn check_readers(store: &Store, expected: &[(&str, &str)]) {
    for (tenant, series) in expected {
        assert_eq!(read_by(store, tenant).await, ((*series).to_owned(), String::new()), "{tenant}");
    }
}

#[tokio::test]
async fn each_source_is_read_only_by_the_tenant_of_its_entry_or_its_name() {
    for layout in ["mimir", "thanos"] {
        let setup = Setup::new();
        for source in ["a", "b", "c", "main", "unlisted"] {
            setup.block_of(layout, source);
        }
        setup.list_tenants("a: , b: , c: , new: ");
        let entries = "{source: a, tenant: a}, {source: b, tenant: c}, {source: c, tenant: main, labels: {t: c}}";
        let store = setup.open(&format!("layout: {layout}, tenants: [{entries}, {{source: main}}]")).await;
        let expected = [("a", "of=a"), ("b", ""), ("c", "of=b"), ("anonymous", "of=c,t=c of=main"), ("new", "")];
        check_readers(&store, &expected).await;
        assert_eq!(problems(&store), "");

        let store = setup.open(&format!("layout: {layout}, by_name: true, tenants: [{{source: b, tenant: c}}]")).await;
        check_readers(&store, &[("a", "of=a"), ("b", ""), ("c", "of=b of=c"), ("anonymous", "of=main"), ("new", "")])
            .await;
        assert_eq!(problems(&store), "");
    }
}

#[tokio::test]
async fn folders_follow_the_tenants_file_beyond_the_limit_of_entries() {
    let setup = Setup::new();
    let teams = Vec::from_iter((0..70).map(|n| format!("team-{n}")));
    for team in &teams {
        setup.block_of("mimir", team);
    }
    setup.list_tenants("team-0: ");
    let mut buckets = setup.buckets("layout: mimir, by_name: true, sync_interval: 1d").unwrap();
    buckets.start().await;
    let store = Store::new(Arc::new(Union::new(Vec::new())), Arc::new(buckets));
    setup.list_tenants(&teams.join(", "));
    for team in &teams {
        let until_listed = async {
            loop {
                match read_by(&store, team).await {
                    (series, warnings) if warnings.is_empty() => return series,
                    _ => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
                }
            }
        };
        let series = tokio::time::timeout(std::time::Duration::from_secs(120), until_listed).await.unwrap();
        assert_eq!(series, format!("of={team}"), "a result without a warning is complete");
    }
    setup.list_tenants("team-1: ");
    refresh(&store).await;
    assert_eq!(store.buckets.buckets[0].sources().len(), 1);
}

#[tokio::test]
async fn a_source_that_fails_affects_only_its_reader() {
    for (layout, folder, file) in
        [("mimir", "old/a", "meta.json"), ("mimir", "old/a", "index"), ("thanos", "old", "index")]
    {
        let setup = Setup::new();
        let corrupt = setup.block_of(layout, "a");
        setup.block_of(layout, "b");
        setup.write(&format!("{folder}/{corrupt}/{file}"), "corrupt");
        setup.list_tenants("a: , b: ");
        let store = setup.open(&format!("layout: {layout}, by_name: true")).await;
        assert!(read_by(&store, "a").await.1.contains(&corrupt.to_string()), "{layout} {file}");
        check_readers(&store, &[("b", "of=b"), ("anonymous", "")]).await;
    }
}

#[tokio::test]
async fn a_block_of_an_unknown_source_is_named_to_no_tenant() {
    let setup = Setup::new();
    let corrupt = setup.block_of("thanos", "a");
    setup.write(&format!("old/{corrupt}/meta.json"), "corrupt");
    setup.list_tenants("a: , b: , c: ");
    let store = setup.open("layout: thanos, tenants: [{source: a, tenant: a}, {source: b, tenant: b}]").await;
    let expected = "foreign bucket old: samples of any time may be missing, because a meta.json cannot be read";
    assert_eq!(read_by(&store, "b").await.1, expected);
    check_readers(&store, &[("c", "")]).await;
    assert!(problems(&store).contains(&corrupt.to_string()));
}

#[tokio::test]
async fn a_tenant_without_its_source_and_a_source_without_its_tenant_are_problems() {
    let unread = r#"The foreign bucket old has a source "a", which the tenant "a" does not read."#;
    let typo = r#"The source "a" of the foreign bucket old is for the tenant "typo", which does not exist."#;
    for (layout, settings, tenants, expected) in [
        ("mimir", "tenants: [{source: x}]", "a: ", unread),
        ("mimir", "tenants: [{source: a}]", "a: ", unread),
        ("thanos", "tenants: [{source: x}]", "a: ", unread),
        ("thanos", "", "a: ", unread),
        ("thanos", "", "b: ", ""),
        ("mimir", "tenants: [{source: a, tenant: main}]", "a: ", ""),
        ("mimir", "tenants: [{source: a, tenant: typo}]", "a: ", typo),
        ("mimir", "by_name: true", "b: ", "The foreign bucket old has no folder with the name of a tenant."),
    ] {
        let setup = Setup::new();
        setup.block_of(layout, "a");
        setup.block_of(layout, "x");
        setup.list_tenants(tenants);
        assert_eq!(
            problems(&setup.open(&format!("layout: {layout}, {settings}")).await),
            expected,
            "{layout} {settings}"
        );
    }
}
