//! Folders that hang or fail.

use object_store::ObjectStoreExt;

use super::*;

/// Opening a named pipe blocks until its other end is opened.
#[test]
fn a_folder_that_hangs_takes_few_threads_and_its_calls_time_out() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(64).enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let bucket = Bucket::shared(folder.path(), |_| false).unwrap();
        let key = Key::from("pipe");
        let calls = futures::stream::iter(0..200).map(|_| bucket.objects().get(&key)).buffer_unordered(200);
        let others = async {
            tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(200))).await.unwrap();
            tokio::task::spawn_blocking(|| ()).await.unwrap();
            tokio::time::advance(crate::folder::SHORT_TIMEOUT).await;
        };
        let (results, ()) = tokio::join!(calls.collect::<Vec<_>>(), others);
        assert!(results.into_iter().all(|got| got.unwrap_err().to_string().contains("does not respond")));
        let _other_end = std::fs::File::options().read(true).write(true).open(&pipe).unwrap();
        bucket.check_folder().await.expect("it answers again");
    });
    runtime.shutdown_background();
}

/// Reading a mapped file behind its end raises SIGBUS, as does a share that fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_fails_on_a_share_that_was_mounted_late_fails_only_its_query() {
    let folder = tempfile::tempdir().unwrap();
    let blocks = Blocks::new(Bucket::shared(folder.path(), |path| path.join("mounted").exists()).unwrap());
    assert!(blocks.bucket().maps_blocks());
    std::fs::write(folder.path().join("mounted"), "").unwrap();
    let ulid = put(blocks.bucket(), 0, "a").await;
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().len(), 1);
    for file in ["index", "chunks/000001"] {
        std::fs::write(folder.path().join(format!("{ulid}/{file}")), "").unwrap();
    }
    assert!(read(&blocks).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_file_is_written_and_read_in_parts() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::shared(&folder.path().join("bucket"), |_| false).unwrap();
    let content: Vec<u8> = (0..251).cycle().take(17 << 20).collect();
    let file = folder.path().join("file");
    std::fs::write(&file, &content).unwrap();
    let key = Key::from("large");
    bucket.upload_file(&file, &key).await.unwrap();
    assert!(bucket.objects().get(&key).await.unwrap().bytes().await.unwrap() == content);
}
