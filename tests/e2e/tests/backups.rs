//! `narthex tool backup` and `restore` with one process. `drills.rs` has a cluster, and `crates/backup-export` the
//! faults.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup, binary};
use e2e::operator::ENTRY as OPERATOR;
use e2e::write::{self, Series};
use e2e::{api, process};
use harness::{Client, now_ms};
use s3mock::MockS3;

use crate::deleting::backfill;

const DAY_MS: i64 = 86_400_000;
const GROUPS: &str = "/config/v1/rules/my%20space";

pub(crate) fn setup(folder: &Path, name: &str) -> Result<Setup> {
    let flags = ["backup-api", "block-upload", "admin-api", "rules-api"].map(|api| format!("--web.enable-{api}"));
    Ok(flags.iter().fold(Setup::narthex(&folder.join(name))?, |setup, flag| setup.with_flag(flag)))
}

/// Runs `narthex tool` in `folder`, and checks its exit code and that it prints `words`. Returns what it prints.
pub(crate) fn tool(folder: &Path, line: &str, code: i32, words: &str) -> Result<String> {
    let output = process::command(&binary()?).current_dir(folder).arg("tool").args(line.split(' ')).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code) && text.contains(words), "{line}: {}: {text}", output.status);
    Ok(text)
}

fn url(server: &Server) -> String {
    format!("--url=http://{}", server.setup.address())
}

fn push(client: &mut Client, name: &str, value: f64) -> Result<()> {
    write::push(client, &[Series::new(name, &[]).with_sample(now_ms() - 1000, value)])
}

fn post(server: &mut Server, path: &str, body: &str) -> Result<()> {
    server.client.request("POST", path, &[], body.as_bytes())?.success(path).map(drop)
}

fn set_group(server: &mut Server, expr: &str) -> Result<()> {
    post(server, GROUPS, &format!("name: g\nrules: [{{alert: A, expr: {expr}}}]\n"))
}

fn has_group(server: &mut Server, expr: &str) -> Result<bool> {
    Ok(String::from_utf8(server.client.get(GROUPS)?.body)?.contains(expr))
}

/// Compares the sum of all samples. Each has another digit in it.
fn check(client: &mut Client, expected: f64) -> Result<()> {
    let sums = ["sales", "early", "late"].map(|name| format!("(sum(sum_over_time({name}[1y])) or vector(0))"));
    let found = api::query(client, &sums.join(" + "), now_ms())?;
    ensure!(found.result.number() == Some(expected), "not {expected}: {found:?}");
    Ok(())
}

#[test]
fn a_backup_restores_samples_deletions_and_rule_groups_from_a_folder_or_a_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let s3 = MockS3::start()?;
    std::fs::write(folder.join("s3.yml"), s3.config(""))?;
    let now = now_ms();
    let source = setup(folder, "source")?;
    backfill(&source.data(), &[now - 10 * DAY_MS], 1)?;
    backfill(&source.data(), &[now - 2 * DAY_MS], 10)?;
    let mut source = source.start()?;
    let from = url(&source);
    push(&mut source.client, "early", 100.0)?;
    set_group(&mut source, "saved")?;
    let places = ["backup", "s3.yml"];
    for place in places {
        tool(folder, &format!("backup {from} {place}"), 0, "copied 2 blocks")?;
    }
    push(&mut source.client, "late", 1000.0)?;
    let before = api::seconds(now - 5 * DAY_MS);
    post(&mut source, &format!("/api/v1/admin/tsdb/delete_series?match[]=sales&end={before}"), "")?;

    for place in places {
        tool(folder, &format!("backup {from} --verify {place}"), 0, "copied 0 blocks (0 bytes) and 2 recent samples")?;
        let mut target =
            setup(folder, &format!("of-{place}"))?.with_flag("--storage.tsdb.retention.time=30d").start()?;
        let restore = format!("restore {} {place}", url(&target));
        tool(folder, &restore, 0, "and 1 rule groups;")?;
        check(&mut target.client, 1110.0)?;
        ensure!(has_group(&mut target, "saved")?);
        set_group(&mut target, "changed")?;
        tool(folder, &restore, 0, "restored 0 blocks (0 samples) and 0 rule groups")?;
        ensure!(has_group(&mut target, "changed")?);
        tool(folder, &format!("{restore} --replace-rule-groups --undo-deletions-since=-1h"), 0, "(1 samples)")?;
        check(&mut target.client, 1111.0)?;
        ensure!(has_group(&mut target, "saved")?);
        tool(folder, &format!("backup {} --prune {place}", url(&target)), 1, "choose a new destination")?;
    }

    // Into the running server, after a deletion that the backup does not know.
    let mistake = api::seconds(now_ms());
    post(&mut source, "/api/v1/admin/tsdb/delete_series?match[]=early&match[]=sales", "")?;
    tool(folder, &format!("restore {from} backup"), 0, "restored")?;
    check(&mut source.client, 1000.0)?;
    tool(folder, &format!("restore {from} --undo-deletions-since={mistake} backup"), 0, "restored")?;
    check(&mut source.client, 1110.0)
}

#[test]
fn a_restore_replaces_a_marked_block_that_queries_still_read_but_not_its_deleted_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let mut server = setup(folder, "server")?.start()?;
    let url = url(&server);
    let at = (now_ms() - 3 * DAY_MS) / 1000;
    std::fs::write(folder.join("in.om"), format!("sales 1 {at}\nearly 10 {at}\n# EOF\n"))?;
    tool(folder, &format!("import {url} --from=in.om"), 0, "")?;
    tool(folder, &format!("backup {url} backup"), 0, "")?;
    let mut listed = std::fs::read_dir(server.setup.data().join("bucket"))?.flatten();
    let block = listed.find(|block| block.path().join("index").exists()).context("a block")?;
    let mark = serde_json::json!({ "id": block.file_name().to_str(), "deletion_time": now_ms() / 1000, "version": 1 });
    std::fs::write(block.path().join("deletion-mark.json"), mark.to_string())?;
    tool(folder, &format!("restore {url} backup"), 0, "restored 1 blocks (2 samples)")?;
    check(&mut server.client, 11.0)?;

    post(&mut server, "/api/v1/admin/tsdb/delete_series?match[]=early", "")?;
    post(&mut server, "/api/v1/admin/tsdb/clean_tombstones", "")?;
    tool(folder, &format!("restore {url} backup"), 0, "1 samples left out: they were deleted")?;
    check(&mut server.client, 1.0)
}

#[test]
fn a_restored_server_warns_about_the_samples_that_the_saved_one_had_lost() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let lost_ms = now_ms() - DAY_MS;
    let mut source = setup(folder, "source")?.start()?;
    push(&mut source.client, "early", 1.0)?;
    post(&mut source, "/api/v1/admin/losses", &format!("[[{lost_ms}, {}]]", lost_ms + 1000))?;
    tool(folder, &format!("backup {} backup", url(&source)), 0, "")?;
    let mut restored = setup(folder, "restored")?.start()?;
    tool(folder, &format!("restore {} backup", url(&restored)), 0, "")?;
    for (at_ms, warnings) in [(lost_ms, 1), (now_ms(), 0)] {
        let found = api::query(&mut restored.client, "early", at_ms)?;
        ensure!(found.annotations.len() == warnings, "{found:?}");
    }
    Ok(())
}

#[test]
fn a_restore_names_a_deletion_of_another_server_that_is_older_than_the_backup() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let mut source = setup(folder, "source")?.start()?;
    let mut target = setup(folder, "target")?.start()?;
    push(&mut source.client, "early", 1.0)?;
    post(&mut target, "/api/v1/admin/tsdb/delete_series?match[]=early", "")?;
    tool(folder, &format!("backup {} backup", url(&source)), 0, "")?;
    tool(folder, &format!("restore {} backup", url(&target)), 0, "deletions from before this backup")?;
    check(&mut target.client, 1.0)
}

#[test]
fn a_restore_keeps_stored_values_and_fails_for_what_a_shorter_retention_leaves_out() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let now = now_ms();
    let source = setup(folder, "source")?;
    backfill(&source.data(), &[now - 10 * DAY_MS, now - 3 * DAY_MS, now - 2 * DAY_MS], 10)?;
    let mut source = source.start()?;
    set_group(&mut source, "saved")?;
    tool(folder, &format!("backup {} backup", url(&source)), 0, "")?;
    for permissions in ["backup,upload,rules", "backup,upload,rules,read"] {
        let made = tool(folder, &format!("token --name=t --rights={permissions}"), 0, "")?;
        let mut lines = made.lines();
        std::fs::write(folder.join("token"), lines.next().context("a token")?)?;
        let entry = lines.next().context("its entry")?;
        let file = folder.join("tenants.yml");
        let tenants = format!("tenants:\n  anonymous:\n    tokens:\n      {entry}\n");
        std::fs::write(&file, format!("enabled: true\ntrust_header: true\n{tenants}"))?;
        let target = setup(folder, permissions)?.with_flag("--storage.tsdb.retention.time=5d");
        backfill(&target.data(), &[now - 2 * DAY_MS], 1)?;
        let target = target.with_flag(&format!("--tenants.file={}", file.display())).start()?;
        let mut client = target.setup.client().with_header("X-Scope-OrgID", "anonymous");
        let restore = format!("restore {} --token-file=token backup", url(&target));
        tool(folder, &format!("{restore} --dry-run --accept-retention"), 0, "1 have another value")?;
        check(&mut client, 1.0)?;
        let printed = tool(folder, &restore, 1, "--accept-retention")?;
        ensure!(printed.contains("(1 samples) and 1 rule groups"), "{printed}");
        tool(folder, &format!("{restore} --accept-retention"), 0, "restored 0 blocks")?;
        check(&mut client, 11.0)?;
    }
    Ok(())
}

#[test]
fn tenants_are_saved_and_restored_apart_and_bad_input_names_its_cause() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let mut entries = String::new();
    for (name, permissions) in [("saver", "read,backup"), ("reader", "read")] {
        let made = tool(folder, &format!("token --name={name} --rights={permissions}"), 0, "")?;
        let mut lines = made.lines();
        std::fs::write(folder.join(name), lines.next().context("a token")?)?;
        entries += &format!("      {}\n", lines.next().context("its entry")?);
    }
    let file = folder.join("tenants.yml");
    let tenants = format!("tenants:\n  main:\n  a:\n    tokens:\n{entries}");
    std::fs::write(&file, format!("enabled: true\ntrust_header: true\ndefault_tenant: main\n{OPERATOR}\n{tenants}"))?;
    let start = |name| setup(folder, name)?.with_flag(&format!("--tenants.file={}", file.display())).start();
    let client = |server: &Server, tenant| server.setup.client().with_header("X-Scope-OrgID", tenant);
    let source = start("source")?;
    let from = url(&source);
    push(&mut client(&source, "main"), "early", 1.0)?;
    push(&mut client(&source, "a"), "early", 10.0)?;
    std::fs::write(folder.join("operator"), e2e::operator::TOKEN)?;
    tool(folder, &format!("backup {from} all"), 1, "pass an operator's token or password")?;
    tool(folder, &format!("backup {from} --token-file=operator all"), 0, "anonymous: copied")?;
    let printed = tool(folder, &format!("backup {from} --token-file=saver own"), 0, "a: copied")?;
    ensure!(printed.lines().count() == 1, "{printed}");

    let target = start("target")?;
    tool(folder, &format!("restore {} --tenant=a all", url(&target)), 0, "a: restored 1 blocks")?;
    check(&mut client(&target, "main"), 0.0)?;
    tool(folder, &format!("restore {} --token-file=operator all", url(&target)), 0, "a: restored 0 blocks")?;
    check(&mut client(&target, "main"), 1.0)?;
    check(&mut client(&target, "a"), 10.0)?;
    ensure!(client(&target, "a").get("/api/v1/status/tenants/unlisted")?.status == 403);
    target.stop()?;
    let fewer = folder.join("fewer.yml");
    std::fs::write(&fewer, format!("enabled: true\n{OPERATOR}"))?;
    let target = setup(folder, "target")?.with_flag(&format!("--tenants.file={}", fewer.display())).start()?;
    tool(folder, &format!("backup {} --token-file=operator fewer", url(&target)), 0, "the tenant \"a\" are not saved")?;

    let mut plain = setup(folder, "plain")?.start()?;
    let to = url(&plain);
    let off = Setup::narthex(&folder.join("off"))?.start()?;
    std::fs::write(folder.join("wrong"), "token")?;
    for (line, words) in [
        (format!("backup {from} --token-file=reader new"), "lacks the permission backup"),
        (format!("backup {from} --token-file=wrong new"), "check the token"),
        (format!("backup {from} --tenant=b new"), "check the token and the tenant"),
        (format!("backup {to} --tenant=a new"), "has no tenant a"),
        (format!("backup {from}/wrong new"), "/wrong/api/v1/status/tenants"),
        (format!("backup {} new", url(&off)), "--web.enable-backup-api"),
        (format!("restore {} --from-tenant=a all", url(&off)), "--web.enable-block-upload"),
        (format!("restore {to} new"), "new has no backup"),
        (format!("restore {to} own"), "--from-tenant=a"),
        ("backup --verify absent".to_owned(), "absent has no backup"),
    ] {
        tool(folder, &line, 1, words)?;
    }
    check(&mut plain.client, 0.0)?;

    let blocks = std::fs::read_dir(folder.join("all/a"))?.flatten();
    let index = blocks.map(|block| block.path().join("index")).find(|index| index.exists()).context("a block")?;
    std::fs::write(index, "damaged")?;
    tool(folder, "backup --verify all", 1, "of the backup is corrupt")?;
    tool(folder, &format!("restore {to} --from-tenant=a all"), 1, "of the backup is corrupt")?;
    tool(folder, &format!("restore {to} --from-tenant=a own"), 0, "restored 1 blocks")?;
    check(&mut plain.client, 10.0)
}

#[test]
fn a_backup_needs_no_deletions_stays_out_of_the_servers_bucket_and_has_its_time_in_a_metric() -> Result<()> {
    const METRIC: &str = "narthex_compactor_last_backup_timestamp_seconds{tenant=\"anonymous\"}";
    let patience = std::time::Duration::from_secs(30);
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let s3 = MockS3::start()?;
    for (name, prefix) in [("own.yml", "live"), ("inside.yml", "live/a/b"), ("beside.yml", "zürich")] {
        std::fs::write(folder.join(name), format!("{}\nprefix: {prefix}\n", s3.config("")))?;
    }
    let setup =
        setup(folder, "source")?.with_flag(&format!("--objstore.config-file={}", folder.join("own.yml").display()));
    let mut source = setup.start()?;
    let from = url(&source);
    let has_metric =
        |server: &mut Server| anyhow::Ok(String::from_utf8(server.client.get("/metrics")?.body)?.contains(METRIC));
    push(&mut source.client, "early", 1.0)?;
    e2e::wait::until("the server uses its bucket", patience, || {
        Ok(s3.keys().into_iter().find(|key| key.ends_with("state.json")))
    })?;
    tool(folder, &format!("backup {from} inside.yml"), 1, "the server's own bucket")?;
    ensure!(!has_metric(&mut source)?);

    tool(folder, &format!("backup {from} beside.yml"), 0, "has 1 blocks")?;
    ensure!(has_metric(&mut source)? && s3.get("zürich/anonymous/backup.json").is_some());
    s3.doom(s3mock::Trouble::Denied, 1, |request| request.method == "DELETE" && request.key.starts_with("zürich"));
    tool(folder, &format!("backup {from} beside.yml"), 0, "1 unneeded blocks are not deleted")?;
    tool(folder, &format!("backup {from} beside.yml"), 0, "removed 2 blocks")?;

    source.stop()?;
    let mut source = setup.start()?;
    e2e::wait::until("the metric is back", patience, || Ok(has_metric(&mut source)?.then_some(())))
}

#[test]
fn a_rule_group_that_has_left_the_server_comes_back_with_the_printed_flag() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let mut server = setup(folder, "source")?.start()?;
    let url = url(&server);
    set_group(&mut server, "saved")?;
    tool(folder, &format!("backup {url} backup"), 0, "1 rule groups")?;
    server.client.request("DELETE", GROUPS, &[], &[])?.success(GROUPS)?;
    tool(folder, &format!("backup {url} --prune backup"), 0, "has left the server")?;
    let text = tool(folder, &format!("restore {url} backup"), 0, "has left the server")?;
    ensure!(!has_group(&mut server, "saved")?);
    let flag = text.split(' ').find(|word| word.starts_with("--undo")).context("no flag")?;
    tool(folder, &format!("restore {url} {flag} backup"), 0, "1 rule groups")?;
    ensure!(has_group(&mut server, "saved")?);
    Ok(())
}

#[test]
fn corrected_values_replace_deleted_ones_in_the_server_and_its_backup_and_outlast_a_lost_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let patience = std::time::Duration::from_secs(60);
    let s3 = MockS3::start()?;
    let [used, new] = ["used", "new"].map(|name| folder.join(format!("{name}.yml")));
    std::fs::write(&used, format!("{}\nprefix: used\n", s3.config("")))?;
    std::fs::write(&new, format!("{}\nprefix: new\n", s3.config("")))?;
    let start = |bucket: &Path| {
        let flag = format!("--objstore.config-file={}", bucket.display());
        setup(folder, "server")?.with_flag(&flag).with_flag("--objstore.compact").start()
    };
    let mut server = start(&used)?;
    let at = (now_ms() - 3 * DAY_MS) / 1000;
    for value in [1.0, 2.0] {
        post(&mut server, "/api/v1/admin/tsdb/delete_series?match[]=sales", "")?;
        let is_empty = || s3.keys().iter().all(|key| !key.ends_with("/index") && !key.ends_with("deletion-mark.json"));
        e2e::wait::until("no block is left", patience, || Ok(is_empty().then_some(())))?;
        std::fs::write(folder.join("in.om"), format!("sales {value} {at}\n# EOF\n"))?;
        tool(folder, &format!("import {} --from=in.om", url(&server)), 0, "")?;
        check(&mut server.client, value)?;
        tool(folder, &format!("backup {} backup", url(&server)), 0, "copied 1 blocks")?;
    }
    server.stop()?;

    let mut server = start(&new)?;
    let rejection = String::from_utf8(server.client.get("/api/v1/backup")?.body)?;
    ensure!(rejection.contains("not the bucket with the cluster's blocks"), "{rejection}");
    let ready = String::from_utf8(server.client.get("/-/ready")?.body)?;
    let command =
        ready.split_once("`narthex tool ").and_then(|(_, rest)| rest.split('`').next()).context("a command")?;
    tool(folder, &format!("{command} --objstore.config-file=new.yml"), 0, "use this bucket")?;
    e2e::wait::until_ok("the bucket is accepted", patience, || server.client.get("/api/v1/backup")?.success("backup"))?;
    tool(folder, &format!("restore {} backup", url(&server)), 0, "restored 1 blocks")?;
    check(&mut server.client, 2.0)
}
