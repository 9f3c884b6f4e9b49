//! Backups of a mock server that fails, into a folder. `tests/e2e` has the real server.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use block::BlockMeta;
use bucket::{TenantBlock, TenantContents};
use model::{Labels, SampleValue};
use read_protocol::remote_read::{CHUNKS_TYPE, STORED_HEADER};
use sample_transfer::{BlockBuilder, Connection, RawSeries};
use serde_json::json;
use ulid::Ulid;

use super::*;

/// Serves the routes of backups from a folder of blocks. It has no recent samples.
#[derive(Default)]
struct Mock {
    blocks: PathBuf,
    contents: TenantContents,
    emptied: Vec<String>,
    completed: usize,
    /// The next response for a file of this block has the fault.
    fault: Option<(Ulid, Fault)>,
}

enum Fault {
    EndsEarly,
    FlipsBit,
    /// The block is gone, and these are the contents now.
    Merged(Box<TenantContents>),
    /// Another run begins for this folder.
    OtherRun(PathBuf),
}

struct Place {
    folder: tempfile::TempDir,
    address: String,
    mock: Arc<Mutex<Mock>>,
}

impl Mock {
    fn respond(&mut self, stream: &mut TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(&*stream);
        let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
        let path = head[0].split([' ', '?']).nth(1).unwrap();
        let data = |data: serde_json::Value| json!({ "data": data }).to_string().into_bytes();
        let mut status = 200;
        let mut missing_bytes = 0;
        let body = match path.split('/').skip(3).collect::<Vec<_>>()[..] {
            ["status", "tenants"] => {
                let tenants = json!([{ "name": "anonymous" }]);
                data(json!({ "enabled": false, "operator": true, "default": "anonymous", "tenants": tenants }))
            }
            ["status", "cluster"] => data(json!({ "cluster": self.contents.cluster })),
            ["backup"] => data(json!(self.contents)),
            ["backup", "emptied", block] => data(json!(self.emptied.iter().any(|name| name == block))),
            ["backup", "complete"] => {
                self.completed += 1;
                Vec::new()
            }
            ["backup", "blocks", block] => {
                let size = |name| (name, fs::metadata(self.blocks.join(block).join(name)).unwrap().len());
                data(json!(BTreeMap::from(["chunks/000001", "index", "meta.json"].map(size))))
            }
            ["backup", "blocks", block, ref name @ ..] => {
                let mut file = fs::read(self.blocks.join(block).join(name.join("/")))?;
                match self.fault.take_if(|(faulty, _)| faulty.to_string() == block).map(|(_, fault)| fault) {
                    None => {}
                    Some(Fault::EndsEarly) => missing_bytes = 1,
                    Some(Fault::FlipsBit) => file[12] ^= 1,
                    Some(Fault::Merged(contents)) => (status, self.contents) = (404, *contents),
                    Some(Fault::OtherRun(folder)) => fs::write(folder.join("run.json"), "\"other\"")?,
                }
                file
            }
            _ => Vec::new(),
        };
        let headers = format!("content-type: {CHUNKS_TYPE}\r\n{STORED_HEADER}: true\r\nconnection: close");
        write!(stream, "HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len())?;
        stream.write_all(&body[..body.len() - missing_bytes])
    }
}

impl Place {
    /// The server has block 1, and so has the backup.
    fn new() -> Place {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mock = Arc::new(Mutex::new(Mock { blocks: folder.path().join("server"), ..Mock::default() }));
        let served = mock.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                served.lock().unwrap().respond(&mut stream).unwrap();
            }
        });
        let place = Place { folder, address, mock };
        place.serve(&[1], None);
        assert_eq!(place.save(Vanished::Keep), (1, String::new()));
        place
    }

    fn block(&self, name: u128) -> TenantBlock {
        self.block_with(name, &[("m", &[name.try_into().unwrap()])])
    }

    /// Creates a block of metrics with samples at these times, unless it exists.
    fn block_with(&self, name: u128, series: &[(&str, &[i64])]) -> TenantBlock {
        let blocks = self.folder.path().join("server");
        if let Ok(json) = fs::read(blocks.join(Ulid(name).to_string()).join("meta.json")) {
            return TenantBlock { meta: BlockMeta::parse(&json).unwrap(), deletions: [].into() };
        }
        let mut builder = BlockBuilder::new(&blocks, Ulid(name)).unwrap();
        for (metric, times) in series {
            let chunks = storage::chunks::encode(times.iter().map(|at| (*at, SampleValue::Float(1.0))).collect());
            builder.add(RawSeries { labels: Labels::from_pairs([("__name__", *metric)]).unwrap(), chunks }).unwrap();
        }
        TenantBlock { meta: builder.finish().unwrap().unwrap(), deletions: [].into() }
    }

    fn contents(&self, names: &[u128]) -> TenantContents {
        TenantContents { blocks: names.iter().map(|name| self.block(*name)).collect(), ..TenantContents::default() }
    }

    fn serve(&self, names: &[u128], fault: Option<(u128, Fault)>) {
        let mut mock = self.mock.lock().unwrap();
        mock.contents = self.contents(names);
        mock.fault = fault.map(|(name, fault)| (Ulid(name), fault));
    }

    fn backup(&self) -> Backup {
        Backup::create(&self.folder.path().join("backup"), &|_| None).unwrap()
    }

    fn saved(&self) -> PathBuf {
        self.folder.path().join("backup/anonymous")
    }

    fn connect(&self) -> Connection {
        let config = config::HttpClientConfig::parse("{}", "").unwrap();
        let client = httpclient::Client::new(&config, &Default::default(), "test").unwrap();
        Connection::new(&self.address, client, httpclient::HeaderMap::new()).unwrap()
    }

    /// The number of copied blocks, and the errors.
    fn save(&self, vanished: Vanished) -> (usize, String) {
        let mut reports = Vec::new();
        let mut server = BackupServer::connect(self.connect(), self.connect(), None).unwrap();
        save(&mut server, &self.backup(), vanished, &mut |report| reports.push(report));
        count_and_errors(&reports[0], 1)
    }

    /// The number of intact blocks, and the errors.
    fn verify(&self) -> (usize, String) {
        let mut reports = Vec::new();
        verify(&self.backup(), None, &mut |report| reports.push(report)).unwrap();
        count_and_errors(&reports[0], 0)
    }

    fn names(&self) -> Vec<u128> {
        self.backup()
            .for_tenant(&TenantId::anonymous())
            .unwrap()
            .block_ids()
            .unwrap()
            .iter()
            .map(|name| name.0)
            .collect()
    }
}

fn count_and_errors(report: &BackupReport, word: usize) -> (usize, String) {
    let count = report.done.split(' ').nth(word).unwrap().parse().unwrap();
    (count, report.errors.iter().map(|error| storage::chain(error)).collect())
}

#[track_caller]
fn check((count, errors): (usize, String), expected_count: usize, words: &str) {
    assert!(count == expected_count && errors.contains(words), "{count} {errors}");
    assert_eq!(errors.is_empty(), words.is_empty(), "{errors}");
}

#[test]
fn a_run_that_fails_leaves_the_last_backup_and_the_next_one_continues() {
    // A corrupt block does not keep the others out of the backup.
    for (fault, words, blocks) in [(Fault::EndsEarly, "read the response", 1), (Fault::FlipsBit, "is corrupt", 2)] {
        let place = Place::new();
        place.serve(&[2, 3], Some((3, fault)));
        check(place.save(Vanished::Remove), 1, words);
        check(place.verify(), blocks, "");
        assert_eq!(place.names(), [1, 2]);
        check(place.save(Vanished::Keep), 1, "");
        check(place.verify(), 3, "");
        assert_eq!(place.mock.lock().unwrap().completed, 2, "a failed run is not reported");
    }
}

#[test]
fn a_block_that_vanishes_during_a_run_makes_it_list_again() {
    let place = Place::new();
    place.serve(&[1, 2, 3], Some((3, Fault::Merged(Box::new(place.contents(&[1, 4]))))));
    check(place.save(Vanished::Keep), 2, "");
    assert_eq!(place.names(), [1, 2, 4], "no other block has the samples of 2");
    check(place.verify(), 3, "");
}

#[test]
fn of_two_runs_at_once_the_earlier_one_changes_nothing() {
    let place = Place::new();
    place.serve(&[2], Some((2, Fault::OtherRun(place.saved()))));
    check(place.save(Vanished::Remove), 1, "another run");
    check(place.verify(), 1, "");
}

#[test]
fn no_block_is_removed_for_another_cluster_or_without_a_manifest() {
    let place = Place::new();
    place.serve(&[], None);
    place.mock.lock().unwrap().contents.cluster = "new".to_owned();
    check(place.save(Vanished::Remove), 0, "choose a new destination");
    fs::write(place.saved().join("backup.json"), r#"{"version": 2}"#).unwrap();
    check(place.save(Vanished::Remove), 0, "needs a newer binary");
    fs::remove_file(place.saved().join("backup.json")).unwrap();
    check(place.save(Vanished::Remove), 0, "not those of a backup");
    assert_eq!(place.names(), [1]);
    assert!(matches!(Backup::create(&place.folder.path().join("server"), &|_| None), Err(Error::ForeignBlocks)));
}

#[test]
fn the_bucket_of_a_new_server_is_no_destination() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join("closed/1")).unwrap();
    fs::write(folder.path().join("closed/1/state.json"), "{}").unwrap();
    assert!(matches!(Backup::create(folder.path(), &|_| None), Err(Error::ForeignBlocks)));
}

#[test]
fn a_querier_and_a_compactor_must_be_of_one_cluster() {
    let [querier, compactor] = [Place::new(), Place::new()];
    assert!(BackupServer::connect(querier.connect(), compactor.connect(), None).is_ok());
    compactor.mock.lock().unwrap().contents.cluster = "other".to_owned();
    assert!(matches!(BackupServer::connect(querier.connect(), compactor.connect(), None), Err(Error::TwoClusters)));
}

#[test]
fn a_url_is_not_taken_for_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    for open in [Backup::create, Backup::open] {
        assert!(matches!(open(&folder.path().join("s3://bucket"), &|_| None), Err(Error::Url)));
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_check_finds_damage_in_each_file_and_the_next_run_replaces_the_block() {
    let place = Place::new();
    let block = place.saved().join(Ulid(1).to_string());
    for name in ["chunks/000001", "index", "meta.json"] {
        let mut bytes = fs::read(block.join(name)).unwrap();
        bytes[12] ^= 1;
        fs::write(block.join(name), bytes).unwrap();
        check(place.verify(), 0, "of the backup is corrupt");
        fs::remove_file(block.join(name)).unwrap();
        check(place.verify(), 0, "of the backup is corrupt");
        fs::remove_dir_all(&block).unwrap();
        check(place.verify(), 0, "of the backup is corrupt");
        check(place.save(Vanished::Keep), 1, "");
        check(place.verify(), 1, "");
    }
}

#[test]
fn a_block_of_a_later_version_is_not_called_corrupt() {
    let place = Place::new();
    let file = place.saved().join("backup.json");
    let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    manifest["blocks"][0]["meta"]["version"] = 99.into();
    fs::write(file, manifest.to_string()).unwrap();
    check(place.verify(), 0, "use a newer Narthex");
}

#[test]
fn pruning_needs_a_record_of_the_removal() {
    let place = Place::new();
    place.serve(&[1, 2, 3], None);
    check(place.save(Vanished::Remove), 2, "");
    place.serve(&[], None);
    check(place.save(Vanished::Remove), 0, "");
    place.mock.lock().unwrap().contents.expired_before = Some(2);
    place.mock.lock().unwrap().emptied.push(Ulid(3).to_string());
    check(place.save(Vanished::Keep), 0, "");
    assert_eq!(place.names(), [1, 2, 3]);
    check(place.save(Vanished::Remove), 0, "");
    assert_eq!(place.names(), [2]);
}

#[test]
fn a_block_goes_only_if_each_of_its_samples_is_in_another_one_or_is_deleted_and_pruned() {
    // The times of `b` on the server, the deleted metric, and whether the block stays without and with pruning.
    let cases: [(&[i64], &str, [bool; 2]); 5] = [
        (&[10, 15, 20, 30], "c", [false, false]),
        (&[10, 21, 30], "c", [true, true]),
        (&[], "a", [true, true]),
        (&[], "b", [true, false]),
        (&[10, 30], "b", [true, false]),
    ];
    for (times, deleted, expected) in cases {
        let place = Place::new();
        place.block_with(2, &[("a", &[10, 20, 30]), ("b", &[10, 20, 30])]);
        place.block_with(3, &[("a", &[5, 10])]);
        place.block_with(4, &[("a", &[20, 30, 40]), ("b", times)]);
        place.serve(&[1, 2], None);
        check(place.save(Vanished::Keep), 1, "");
        place.serve(&[1, 3, 4], None);
        let deletion = json!({ "id": "7", "tenant": "anonymous", "selector": deleted, "mint": 0, "maxt": 99 });
        place.mock.lock().unwrap().contents.deletions = serde_json::from_value(json!({ "": [deletion] })).unwrap();
        let stays = [Vanished::Keep, Vanished::Remove].map(|vanished| {
            assert_eq!(place.save(vanished).1, "");
            place.names().contains(&2)
        });
        assert_eq!(stays, expected, "{times:?} {deleted}");
    }
}

#[test]
fn a_run_copies_a_lost_or_cut_file_again_and_fails_if_the_server_lacks_it_too() {
    let place = Place::new();
    let block = place.saved().join(Ulid(1).to_string());
    for name in ["chunks/000001", "index", "meta.json"] {
        fs::write(block.join(name), "cut").unwrap();
        check(place.save(Vanished::Keep), 1, "");
        // An earlier version has recorded no files.
        let path = place.saved().join("backup.json");
        let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        manifest["blocks"][0].as_object_mut().unwrap().remove("files").unwrap();
        fs::write(path, manifest.to_string()).unwrap();
        fs::remove_file(block.join(name)).unwrap();
        check(place.save(Vanished::Keep), 1, "");
        check(place.verify(), 1, "");
    }
    place.serve(&[], None);
    fs::remove_file(block.join("chunks/000001")).unwrap();
    for _ in 0..2 {
        check(place.save(Vanished::Remove), 0, "chunks/000001 is missing");
    }
}

#[test]
fn a_block_that_has_taken_the_name_of_a_saved_one_is_copied() {
    let place = Place::new();
    let [served, saved] = [place.folder.path().join("server"), place.saved()].map(|of| of.join(Ulid(1).to_string()));
    fs::write(saved.join("chunks/000002"), "of the first block").unwrap();
    check(place.save(Vanished::Keep), 0, "");
    fs::remove_dir_all(&served).unwrap();
    place.block_with(1, &[("m", &[1, 2])]);
    place.serve(&[1], None);
    check(place.save(Vanished::Keep), 1, "");
    check(place.verify(), 1, "");
    assert!(!saved.join("chunks/000002").exists());
    check(place.save(Vanished::Keep), 0, "");
}
