use std::path::PathBuf;

use model::DurationMs;

use super::analyze::BlockAnalysis;
use super::create::Creation;
use super::dump::{Dump, DumpForm};
use super::*;

const PAGE: &str = r#"# TYPE http_requests_total counter
http_requests_total{code="200",service="user"} 123 1609954636
http_requests_total{code="200",service="user"} 124.5 1609954696.123
http_requests_total{code="500",service="a b"} 1e+30 1609964636
up{job="x"} 1 1609954636
up{job="x"} NaN 1609994636
# EOF
"#;

/// The output of a command, with numbers instead of block names.
fn said(run: impl FnOnce(&mut Console<'_>) -> io::Result<CommandOutcome>) -> (CommandOutcome, String) {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let outcome = run(&mut Console { out: &mut out, err: &mut err }).unwrap();
    out.append(&mut err);
    (outcome, String::from_utf8(out).unwrap())
}

fn create(page: &str, folder: &Path) -> (CommandOutcome, String) {
    let input = folder.join("page");
    fs::write(&input, page).unwrap();
    let creation = Creation {
        input,
        output: folder.join("data"),
        labels: Vec::new(),
        block_duration_max: DurationMs::ZERO,
        human_readable: false,
        quiet: false,
    };
    let mut made = 0;
    let mut name = || {
        made += 1;
        Ulid::from_parts(made, 0)
    };
    said(|console| create::run(&creation, &mut name, console))
}

fn dump(path: PathBuf, matches: &[&str], form: DumpForm) -> (CommandOutcome, String) {
    let matches = matches.iter().map(|selector| (*selector).to_owned()).collect();
    let dump = Dump { path, min_time: i64::MIN, max_time: i64::MAX, matches, form };
    said(|console| dump::run(&dump, console))
}

#[test]
fn blocks_are_made_of_a_page_listed_and_printed_again() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    // Sizes differ, because Prometheus writes a shorter `meta.json`.
    let without_sizes = |text: String| -> Vec<String> {
        text.lines().map(|line| line.rsplit_once(' ').unwrap().0.trim_end().to_owned()).collect()
    };
    let table = [
        "BLOCK ULID                  MIN TIME       MAX TIME       DURATION     NUM SAMPLES  NUM CHUNKS   NUM SERIES",
        "00000000010000000000000000  1609954636000  1609954696124  1m0.124s     3            2            2",
        "00000000020000000000000000  1609964636000  1609964636001  1ms          1            1            1",
        "00000000030000000000000000  1609994636000  1609994636001  1ms          1            1            1",
    ];
    let (outcome, printed) = create(PAGE, folder.path());
    assert_eq!((outcome, without_sizes(printed)), (CommandOutcome::Good, table.map(str::to_owned).to_vec()));
    let (outcome, printed) = said(|console| list(&data, false, console));
    assert_eq!((outcome, without_sizes(printed)), (CommandOutcome::Good, table.map(str::to_owned).to_vec()));
    let all = ["{__name__=~'(?s:.*)'}"];
    assert_eq!(
        dump(data.clone(), &all, DumpForm::Prom).1,
        "{__name__=\"http_requests_total\", code=\"200\", service=\"user\"} 123 1609954636000\n\
         {__name__=\"http_requests_total\", code=\"200\", service=\"user\"} 124.5 1609954696123\n\
         {__name__=\"http_requests_total\", code=\"500\", service=\"a b\"} 1e+30 1609964636000\n\
         {__name__=\"up\", job=\"x\"} 1 1609954636000\n\
         {__name__=\"up\", job=\"x\"} NaN 1609994636000\n"
    );
    assert_eq!(dump(data.clone(), &["up", "{code='500'}", "up"], DumpForm::SeriesJson).1.lines().count(), 2);
    let (_, page) = dump(data, &all, DumpForm::OpenMetrics);
    let again = tempfile::tempdir().unwrap();
    create(&page, again.path());
    assert_eq!(dump(again.path().join("data"), &all, DumpForm::OpenMetrics).1, page);
}

#[test]
fn blocks_of_narthex_lie_in_their_own_folder() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join("data/bucket")).unwrap();
    create(PAGE, folder.path());
    assert!(folder.path().join("data/bucket/00000000010000000000000000/meta.json").is_file());
    assert_eq!(said(|console| list(&folder.path().join("data"), true, console)).1.lines().count(), 4);
}

#[test]
fn a_block_is_analyzed() {
    let folder = tempfile::tempdir().unwrap();
    create(PAGE, folder.path());
    let path = folder.path().join("data");
    let mut analysis = BlockAnalysis { path, block: String::new(), limit: 20, extended: true, selector: String::new() };
    let (outcome, printed) = said(|console| analyze::run(&analysis, console));
    assert_eq!(outcome, CommandOutcome::Good);
    // The output of promtool, whose order of equal entries is random.
    let expected = "Block ID: 00000000030000000000000000
Duration: 1ms
Total Series: 1
Label names: 2
Postings (unique label pairs): 2
Postings entries (total label pairs): 2

Label pairs most involved in churning:
1 __name__=up
1 job=x

Label names most involved in churning:
1 __name__
1 job

Most common label pairs:
1 __name__=up
1 job=x

Label names with highest cumulative label value length:
2 __name__
1 job

Highest cardinality labels:
1 __name__
1 job

Highest cardinality metric names:
1 up

Compaction analysis:

samples per float chunk (min/avg/max): 1/1/1
[ 1, 10]: 1 ####################################################################################################
[11, 20]: 0 \n
bytes per float chunk (min/avg/max): 16/16/16
[11, 20]: 1 ####################################################################################################
[21, 30]: 0 \n
samples per histogram chunk: N/A

bytes per histogram chunk: N/A

buckets per histogram chunk: N/A

";
    assert_eq!(printed, expected);
    analysis.block = "x".to_owned();
    assert_eq!(
        said(|console| analyze::run(&analysis, console)),
        (CommandOutcome::Failed, "invalid block ID x\n".to_owned())
    );
}

#[test]
fn pages_that_cannot_be_blocks_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let problem = |page| create(page, folder.path());
    let failed = |text: &str| (CommandOutcome::Failed, format!("getting min and max timestamp: {text}\n"));
    assert_eq!(problem("a 1\n# EOF\n"), failed("expected timestamp for series got none"));
    assert_eq!(problem("a 1 1\n"), failed("next: data does not end with # EOF (line 2)"));
    assert!(!folder.path().join("data").exists());
}

#[test]
fn pages_saved_on_windows_are_read() {
    let blocks = |text: &str| {
        let folder = tempfile::tempdir().unwrap();
        let (outcome, table) = create(text, folder.path());
        assert_eq!(outcome, CommandOutcome::Good, "{text:?}: {table}");
        table
    };
    let expected = blocks(PAGE);
    for page in [PAGE.replace('\n', "\r\n"), format!("\u{feff}{PAGE}"), format!("{PAGE}\n \n")] {
        assert_eq!(blocks(&page), expected);
    }
}

#[test]
fn sizes_are_printed_for_people() {
    assert_eq!([0, 742, 1 << 20, (3 << 30) + 1537].map(bytes_text), ["0B", "742B", "1MiB", "3GiB1KiB513B"]);
    assert_eq!(time_text(1_609_954_636_999), "2021-01-06 17:37:16 +0000 UTC");
}

#[test]
fn dump_says_that_it_leaves_out_the_log_of_either_program() {
    for log in ["wal", "log"] {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join(log)).unwrap();
        fs::write(folder.path().join(log).join("00000000"), "x").unwrap();
        let (_, said) = dump(folder.path().to_owned(), &["up"], DumpForm::Prom);
        assert_eq!(said, "samples that are not in blocks yet are left out\n", "{log}");
    }
}

fn convert(from: &Path, to: &Path, format: block::Format) -> (CommandOutcome, String) {
    let conversion =
        convert::BlockConversion { from: from.to_owned(), to: to.to_owned(), format, now: model::TimestampMs(0) };
    said(|console| convert::run(&conversion, &mut Ulid::generate, console))
}

#[test]
fn blocks_become_parquet_and_return_with_the_same_samples() {
    let folder = tempfile::tempdir().unwrap();
    let [data, parquet, back] = ["data", "parquet", "back"].map(|name| folder.path().join(name));
    create(PAGE, folder.path());
    let samples = |path: &Path| dump(path.to_owned(), &["{__name__=~'.+'}"], DumpForm::Prom);
    for (from, to, format) in [(&data, &parquet, block::Format::Parquet), (&parquet, &back, block::Format::Prometheus)]
    {
        for expected in [" is now ", " was converted before"] {
            let (outcome, printed) = convert(from, to, format);
            assert_eq!((outcome, printed.matches(expected).count()), (CommandOutcome::Good, 3), "{printed}");
        }
        let versions: Vec<_> = open_all(to).ok().unwrap().iter().map(|(_, block)| block.meta().version).collect();
        assert_eq!(versions, [if format.is_parquet() { 3 } else { 1 }; 3]);
        assert_eq!(samples(to), samples(&data));
    }
}

#[test]
fn the_conversion_of_a_bucket_applies_its_deletions() {
    let folder = tempfile::tempdir().unwrap();
    let [data, parquet] = ["data", "parquet"].map(|name| folder.path().join(name));
    create(PAGE, folder.path());
    let deletion = r#"{"id": "1", "tenant": "anonymous", "selector": "up", "mint": 0, "maxt": 1609960000000}"#;
    fs::create_dir_all(data.join("closed/c")).unwrap();
    fs::write(data.join("closed/c/state.json"), format!(r#"{{"cluster": "c", "deletions": [{deletion}]}}"#)).unwrap();
    let (outcome, printed) = convert(&data, &parquet, block::Format::Parquet);
    assert_eq!((outcome, printed.contains("WARNING")), (CommandOutcome::Good, false), "{printed}");
    let (_, left) = dump(parquet, &["up"], DumpForm::Prom);
    assert_eq!(left, "{__name__=\"up\", job=\"x\"} NaN 1609994636000\n");
}

#[test]
fn the_conversion_of_a_bucket_without_a_state_warns_that_deleted_samples_return() {
    let folder = tempfile::tempdir().unwrap();
    let [data, parquet] = ["data", "parquet"].map(|name| folder.path().join(name));
    create(PAGE, folder.path());
    for is_bucket in [false, true] {
        if is_bucket {
            fs::create_dir(data.join("closed")).unwrap();
        }
        let (outcome, printed) = convert(&data, &parquet, block::Format::Parquet);
        assert_eq!(
            (outcome, printed.contains("deleted with delete_series")),
            (CommandOutcome::Good, is_bucket),
            "{printed}"
        );
    }
}

#[test]
fn a_conversion_names_each_block_that_it_leaves_out_or_cannot_read() {
    let folder = tempfile::tempdir().unwrap();
    let [data, parquet] = ["data", "parquet"].map(|name| folder.path().join(name));
    create(PAGE, folder.path());
    let [first, second, third] = [1, 2, 3].map(|made| Ulid::from_parts(made, 0).to_string());
    let run = |to: &Path| convert(&data, to, block::Format::Parquet);
    assert_eq!(run(&data), (CommandOutcome::Failed, "the converted blocks need a folder of their own\n".to_owned()));
    fs::remove_file(data.join(&first).join("meta.json")).unwrap();
    fs::write(data.join(&second).join("deletion-mark.json"), "{}").unwrap();
    fs::write(data.join(&third).join("chunks/000001"), "damaged!").unwrap();
    let expected = format!(
        "{first} is left out: it has no meta.json\n{second} is left out: it is replaced, or marked for deletion\n\
         convert block {third}: read block {third}: chunks/000001 is corrupt at 0: magic number is 64616d61\n"
    );
    assert_eq!(run(&parquet), (CommandOutcome::Failed, expected));
    assert_eq!(fs::read_dir(&parquet).unwrap().count(), 0);
}
