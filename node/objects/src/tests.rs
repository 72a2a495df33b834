use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::bucket::Bucket;
use crate::connect::{RETRY, connect};
use crate::{Error, Location, Locations, NamedLocation, Purpose, Result};

fn both(folder: &Path) -> [Location; 2] {
    let bucket = Bucket::new(Arc::new(object_store::memory::InMemory::new()), None, Arc::default());
    [Location::directory(folder.join("new")), Location::new(Arc::new(bucket), "s3://b".to_owned())]
        .map(|root| root.child("prefix").unwrap())
}

fn named(settings: &[&str]) -> Result<Locations> {
    Locations::new(settings.iter().map(|setting| setting.parse().unwrap()).collect(), false)
}

async fn paths(location: &Location, folder: &str) -> Vec<String> {
    let mut paths: Vec<_> = location.list(folder).map_ok(|object| object.path).try_collect().await.unwrap();
    paths.sort();
    paths
}

/// The location `b`, with its keys in `folder`, at a server that answers each request's head with `answer`.
async fn served(folder: &Path, answer: fn(&str) -> (u16, String)) -> Locations {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let (status, body) = answer(&head);
            let headers = format!("etag: \"1\"\r\nconnection: close\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 {status} -\r\n{headers}\r\n\r\n{body}").as_bytes()).await.unwrap();
            tokio::spawn(async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
        }
    });
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"] {
        std::fs::write(folder.join(name), format!("hidden-{}-\n", name.to_lowercase())).unwrap();
    }
    named(&[&format!("b=s3://b/p?endpoint=http://{address}&credentials={}", folder.display())]).unwrap()
}

#[tokio::test]
async fn directories_and_buckets_behave_alike() {
    let folder = tempfile::tempdir().unwrap();
    for location in both(folder.path()) {
        assert!(paths(&location, "").await.is_empty());
        for path in ["a/day=1 %2F/x", "a/y", "ab/z"] {
            location.put(path, "0123456789".into()).await.unwrap();
        }
        assert_eq!(paths(&location, "a/").await, ["a/day=1 %2F/x", "a/y"]);
        assert_eq!(location.size("a/y").await, Ok(10));
        assert_eq!(location.get_range("a/y", 2..5).await.unwrap(), "234");
        assert!(matches!(location.get_range("a/y", 8..11).await, Err(Error::Invalid(_))));
        assert!(matches!(location.read("a/y", 9).await, Err(Error::Invalid(_))));
        assert_eq!(location.read("a", 9).await, Err(Error::NotFound(format!("{location}/a: it does not exist"))));
        assert_eq!(location.list_folders("").await.unwrap(), ["a", "ab"]);
        for _ in 0..2 {
            location.delete("ab/z").await.unwrap();
        }
        assert_eq!(location.list_folders("").await.unwrap(), ["a"]);
    }
}

#[tokio::test]
async fn one_of_many_creates_an_object_and_may_repeat_that() {
    let folder = tempfile::tempdir().unwrap();
    for location in both(folder.path()) {
        let outcomes = futures::future::join_all((0..8).map(|n| location.create("x", vec![n].into()))).await;
        assert_eq!(outcomes.iter().filter(|outcome| matches!(outcome, Err(Error::Exists(_)))).count(), 7);
        let winner = location.read("x", 1).await.unwrap();
        assert_eq!(outcomes[usize::from(winner[0])], Ok(()));
        assert_eq!(location.create("x", winner).await, Ok(()));
        assert_eq!(location.probe_create().await, Ok(true));
        assert_eq!(paths(&location, "").await, ["x"]);
    }
}

#[tokio::test]
async fn an_upload_appears_whole_or_not_at_all() {
    let folder = tempfile::tempdir().unwrap();
    let chunks = [1, 2, 3].map(|byte| Bytes::from(vec![byte; 6 << 20]));
    for location in both(folder.path()) {
        let (mut kept, mut dropped) = (location.upload("x").await.unwrap(), location.upload("y").await.unwrap());
        for chunk in &chunks {
            kept.write(chunk.clone()).await.unwrap();
            dropped.write(chunk.clone()).await.unwrap();
        }
        assert!(paths(&location, "").await.is_empty());
        drop(dropped);
        assert_eq!(kept.finish().await, Ok(18 << 20));
        assert!(location.read("x", u64::MAX).await.unwrap() == chunks.concat());
    }
    assert_eq!(std::fs::read_dir(folder.path().join("new/prefix")).unwrap().count(), 1);
}

#[tokio::test]
async fn no_path_leaves_a_directory() {
    let (inside, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let other = outside.path().join("x");
    std::fs::write(&other, "x").unwrap();
    std::os::unix::fs::symlink(outside.path(), inside.path().join("folder")).unwrap();
    std::os::unix::fs::symlink(&other, inside.path().join("file")).unwrap();
    let location = Location::directory(inside.path());
    for path in ["", "a/../x", "a//x", "a\0", other.to_str().unwrap(), "file", "folder/x", "folder/new/x"] {
        assert!(matches!(location.read(path, 1).await, Err(Error::Invalid(_))), "{path}");
        assert!(matches!(location.put(path, Bytes::new()).await, Err(Error::Invalid(_))), "{path}");
        assert!(matches!(location.delete(path).await, Err(Error::Invalid(_))), "{path}");
    }
    assert_eq!(paths(&location, "").await, ["file"]);
    let linked = location.list_through_links("", Box::new(|level, _| level == 0));
    assert!(matches!(linked.try_collect::<Vec<_>>().await, Err(Error::Invalid(_))));
}

#[test]
fn a_target_lies_in_a_location_that_allows_its_purpose() {
    let locations = named(&["in=/data/in?access=read", "safe=file:///data/safe/?access=backup"]).unwrap();
    for target in ["in/a", "/data/in/a/", "file:///data/in/a"] {
        assert_eq!(locations.resolve(target, Purpose::Import).unwrap().to_string(), "/data/in/a");
    }
    for target in ["", "inner", "/data/inner", "/data", "in/../safe", "in//data", "safe", "/data/safe/a"] {
        assert!(locations.split(target, Purpose::Import).is_err(), "{target}");
    }
    let for_backups = ["safe", "in", "/data"].map(|target| locations.resolve(target, Purpose::Backup).is_ok());
    assert_eq!(for_backups, [true, false, false]);
    let anywhere = Locations::new(Vec::new(), true).unwrap();
    assert_eq!([Purpose::Backup, Purpose::Import].map(|to| anywhere.resolve("/data", to).is_ok()), [true, false]);
    assert!(named(&["a=/x", "a=/y"]).is_err());
    assert!(named(&["a=/x", "b=/x/y?access=backup"]).is_err());
}

#[test]
fn a_wrong_setting_is_explained_without_its_values() {
    for (setting, cause) in [
        ("s3://b", "NAME=URL"),
        ("a=relative", "begins with"),
        ("a=az://c", "account"),
        ("a=s3://key:hidden@b", "bucket's name"),
        ("a=s3://b?secret=hidden", "no option \"secret\""),
        ("a=s3://b?credentials=hidden", "credentials is"),
        ("a=s3://b?endpoint=http://key:hidden@127.0.0.1", "without a password"),
    ] {
        let error = setting.parse::<NamedLocation>().unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hidden"), "{error}");
    }
}

#[tokio::test]
async fn the_probe_finds_a_server_that_ignores_conditions() {
    let folder = tempfile::tempdir().unwrap();
    let locations = served(folder.path(), |_| (200, String::new())).await;
    assert_eq!(locations.resolve("b", Purpose::Backup).unwrap().probe_create().await, Ok(false));
}

#[tokio::test]
async fn secrets_are_read_again_and_never_shown() {
    let folder = tempfile::tempdir().unwrap();
    let quoting = |head: &str| (403, head.lines().filter(|line| line.contains("hidden")).collect());
    let locations = served(folder.path(), quoting).await;
    let error = locations.resolve("b", Purpose::Import).unwrap().read("x", 1).await.unwrap_err();
    let shown = format!("{error:?} {locations:?}");
    assert!(shown.starts_with("Denied") && shown.contains("[AWS_") && !shown.contains("hidden"), "{shown}");
    std::fs::remove_file(folder.path().join("AWS_SECRET_ACCESS_KEY")).unwrap();
    let error = locations.resolve("b", Purpose::Import).unwrap_err().to_string();
    assert!(error.contains("AWS_SECRET_ACCESS_KEY is missing"), "{error}");
}

#[tokio::test]
async fn a_file_in_a_folder_whose_name_is_not_text_is_listed() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join(OsStr::from_bytes(b"caf\xE9"));
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("x"), "x").unwrap();
    assert_eq!(paths(&Location::directory(root.path()), "").await, ["caf\u{FFFD}/x"]);
}

#[tokio::test]
async fn a_download_goes_on_after_the_retry_time_unless_its_object_changes() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let setting = format!("b=s3://b?credentials=none&endpoint=http://{}", listener.local_addr().unwrap());
    // Each response breaks off after one byte.
    tokio::spawn(async move {
        loop {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let start: usize = head.split_once("bytes=").map_or(0, |(_, range)| range[..1].parse().unwrap());
            let status = if start == 0 { 200 } else { 206 };
            let e_tag = if head.contains("changing") { start } else { 0 };
            let headers = format!("etag: {e_tag}\r\ncontent-range: bytes {start}-3/4\r\ncontent-length: {}", 4 - start);
            let response = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n{headers}\r\n\r\n{start}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let setting = setting.parse::<NamedLocation>().unwrap().bucket.unwrap();
    let bucket = connect(&setting, Arc::default(), object_store::RetryConfig { max_retries: 0, ..RETRY }).unwrap();
    let location = Location::new(Arc::new(bucket), "s3://b".to_owned());
    assert_eq!(location.read("x", 4).await.unwrap(), "0123");
    let changed = Error::Unavailable("s3://b/changing: it changed while it was read".to_owned());
    assert_eq!(location.read("changing", 4).await, Err(changed));
}
