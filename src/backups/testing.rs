//! Builds small etcd snapshots for the unit tests. The tests on real components compare the reader with `etcdutl`.

use std::fs::File;
use std::io::Write;

use prost::Message;

use crate::bbolt::fnv1a;
use crate::database::KeyValue;

const PAGE_BYTES: usize = 4_096;
const RECORDS_PER_LEAF: usize = 20;

type Entry = (Vec<u8>, Vec<u8>);

#[derive(Default)]
pub(crate) struct TestDatabase(Vec<Entry>);

impl TestDatabase {
    pub(crate) fn with_secrets(cluster_uid: u16, count: usize) -> TestDatabase {
        let mut database = TestDatabase::default();
        let uid = format!("00000000-0000-{cluster_uid:04x}-0000-000000000000");
        database.put("/registry/namespaces/kube-system", uid.as_bytes());
        (0..count).for_each(|index| database.put(&format!("/registry/secrets/default/{index}"), b"s3cret"));
        database
    }

    pub(crate) fn put(&mut self, key: &str, value: &[u8]) {
        let revision = self.0.len() as u64 + 2;
        let record = KeyValue { key: key.into(), mod_revision: revision, value: value.into() };
        self.0.push(([&revision.to_be_bytes()[..], b"_", &[0; 8]].concat(), record.encode_to_vec()));
    }

    pub(crate) fn delete(&mut self, key: &str) {
        self.put(key, b"");
        self.0.last_mut().unwrap().0.push(b't');
    }

    /// Two meta pages, the leaves, one branch, the root bucket, and the hash.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut pages = Vec::from_iter(self.0.chunks(RECORDS_PER_LEAF).zip(2..).map(|(chunk, id)| leaf(id, chunk)));
        let branch_id = pages.len() as u64 + 2;
        let mut branch = header(branch_id, 1, pages.len());
        (2..branch_id).for_each(|child| branch.extend([[0; 8], child.to_le_bytes()].concat()));
        let bucket = (b"key".to_vec(), [branch_id.to_le_bytes(), [0; 8]].concat());
        pages.extend([branch, leaf(branch_id + 1, &[bucket])]);
        let mut meta = [0xED0C_DAED_u32, 2, 4_096, 0].map(u32::to_le_bytes).concat();
        meta.extend([branch_id + 1, 0, u64::MAX, branch_id + 2, 1].map(u64::to_le_bytes).concat());
        meta.extend(fnv1a(&meta).to_le_bytes());
        let mut bytes = Vec::new();
        for page in [0, 1].map(|id| [header(id, 4, 0), meta.clone()].concat()).into_iter().chain(pages) {
            bytes.extend(page);
            bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
        }
        [&bytes, ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref()].concat()
    }
}

fn header(id: u64, kind: u16, count: usize) -> Vec<u8> {
    [&id.to_le_bytes()[..], &kind.to_le_bytes(), &(count as u16).to_le_bytes(), &[0; 4]].concat()
}

fn leaf(id: u64, entries: &[Entry]) -> Vec<u8> {
    let mut page = header(id, 2, entries.len());
    let mut data = Vec::<u8>::new();
    for (index, (key, value)) in entries.iter().enumerate() {
        let position = (entries.len() - index) * 16 + data.len();
        page.extend([0, position, key.len(), value.len()].map(|field| (field as u32).to_le_bytes()).concat());
        data.extend(key.iter().chain(value));
    }
    [page, data].concat()
}

pub(crate) fn temp_file_with(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}
