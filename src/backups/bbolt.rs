//! Reads the buckets of a bbolt file, which is etcd's database, and checks every page that it visits.
//!
//! The file is a B+ tree whose root bucket holds the named buckets. Only the pages on the current path are in memory.
//! The bbolt crates map the whole file instead, and trust its content.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const MAGIC: u32 = 0xED0C_DAED;
const FORMAT_VERSION: u32 = 2;
const PAGE_HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_HEADER_BYTES: usize = 16;
/// The part of a meta page that its checksum covers.
const META_BYTES: usize = 56;
const BRANCH_PAGE: u16 = 0x01;
const LEAF_PAGE: u16 = 0x02;
const PAGE_SIZES: [u64; 5] = [4_096, 8_192, 16_384, 32_768, 65_536];
/// A leaf has at most four oversized values, and etcd advises against values above 10 MiB.
const MAX_NODE_BYTES: u64 = 128 * 1024 * 1024;
const MAX_DEPTH: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("it is not an etcd database")]
    NotADatabase,
    #[error("it is truncated")]
    Truncated,
    #[error("it does not match its SHA-256")]
    HashMismatch,
    #[error("its page {0} is damaged")]
    DamagedPage(u64),
    #[error("its record of revision {0} is damaged")]
    DamagedRecord(u64),
    /// This says nothing about the content.
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, DatabaseError>;
pub(crate) type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<()> + 'a;

pub(crate) struct Bbolt<'a> {
    file: &'a File,
    page_size: u64,
    page_count: u64,
    root_page: u64,
    transaction_id: u64,
}

/// The state of one traversal.
struct Walk<'v, 'f> {
    visit: &'v mut Visitor<'f>,
    last_key: Vec<u8>,
    /// No page occurs twice in a tree, so this ends a walk through a cycle.
    pages_left: u64,
}

impl<'a> Bbolt<'a> {
    /// Uses the newer of the two meta pages that is valid.
    pub(crate) fn open(file: &'a File) -> Result<Bbolt<'a>> {
        let mut valid = Vec::new();
        for offset in [0].into_iter().chain(PAGE_SIZES) {
            let mut page = [0; PAGE_HEADER_BYTES + META_BYTES + 8];
            match file.read_exact_at(&mut page, offset) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                result => result?,
            }
            let meta = Bbolt::from_meta(file, &page[PAGE_HEADER_BYTES..]);
            valid.extend(meta.filter(|meta| offset == 0 || offset == meta.page_size));
        }
        let newest = valid.into_iter().max_by_key(|meta| meta.transaction_id).ok_or(DatabaseError::NotADatabase)?;
        if newest.page_count.saturating_mul(newest.page_size) > file.metadata()?.len() {
            return Err(DatabaseError::Truncated);
        }
        Ok(newest)
    }

    fn from_meta(file: &'a File, meta: &[u8]) -> Option<Bbolt<'a>> {
        let page_size = u64::from(u32_at(meta, 8)?);
        let is_valid = u32_at(meta, 0)? == MAGIC
            && u32_at(meta, 4)? == FORMAT_VERSION
            && PAGE_SIZES.contains(&page_size)
            && u64_at(meta, META_BYTES)? == fnv1a(meta.get(..META_BYTES)?);
        let root_page = u64_at(meta, 16)?;
        let page_count = u64_at(meta, 40)?;
        let transaction_id = u64_at(meta, 48)?;
        is_valid.then_some(Bbolt { file, page_size, page_count, root_page, transaction_id })
    }

    /// Visits each key and value of every bucket whose name passes `is_wanted`, in order.
    pub(crate) fn visit_buckets(
        &self,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&[u8], &[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut pages_left = self.page_count;
        let mut visit_bucket = |name: &[u8], bucket: &[u8]| {
            if !is_wanted(name) {
                return Ok(());
            }
            let mut visit = |key: &[u8], value: &[u8]| visit(name, key, value);
            let mut walk = Walk { visit: &mut visit, last_key: Vec::new(), pages_left };
            match u64_at(bucket, 0).zip(bucket.get(BUCKET_HEADER_BYTES..)) {
                Some((0, inline_page)) => self.walk_node(self.root_page, inline_page, 0, &mut walk)?,
                Some((page, _)) => self.walk_page(page, 0, &mut walk)?,
                None => return Err(DatabaseError::DamagedPage(self.root_page)),
            }
            pages_left = walk.pages_left;
            Ok(())
        };
        let mut walk = Walk { visit: &mut visit_bucket, last_key: Vec::new(), pages_left: self.page_count };
        self.walk_page(self.root_page, 0, &mut walk)
    }

    fn walk_page(&self, id: u64, depth: usize, walk: &mut Walk<'_, '_>) -> Result<()> {
        let damaged = || DatabaseError::DamagedPage(id);
        if !(2..self.page_count).contains(&id) || depth > MAX_DEPTH {
            return Err(damaged());
        }
        let mut header = [0; PAGE_HEADER_BYTES];
        self.file.read_exact_at(&mut header, id * self.page_size)?;
        let pages = 1 + u64::from(u32_at(&header, 12).ok_or_else(damaged)?);
        if u64_at(&header, 0) != Some(id) || id + pages > self.page_count || pages * self.page_size > MAX_NODE_BYTES {
            return Err(damaged());
        }
        walk.pages_left = walk.pages_left.checked_sub(pages).ok_or_else(damaged)?;
        let mut node = vec![0; usize::try_from(pages * self.page_size).map_err(|_| damaged())?];
        self.file.read_exact_at(&mut node, id * self.page_size)?;
        self.walk_node(id, &node, depth, walk)
    }

    fn walk_node(&self, id: u64, node: &[u8], depth: usize, walk: &mut Walk<'_, '_>) -> Result<()> {
        let damaged = || DatabaseError::DamagedPage(id);
        let (kind, count) = u16_at(node, 8).zip(u16_at(node, 10)).ok_or_else(damaged)?;
        if kind != LEAF_PAGE && (kind != BRANCH_PAGE || count == 0) {
            return Err(damaged());
        }
        for index in 0..usize::from(count) {
            let element = node.get(PAGE_HEADER_BYTES + index * ELEMENT_BYTES..).ok_or_else(damaged)?;
            if kind == BRANCH_PAGE {
                self.walk_page(u64_at(element, 8).ok_or_else(damaged)?, depth + 1, walk)?;
                continue;
            }
            let (key, value) = leaf_entry(element).filter(|(key, _)| **key > *walk.last_key).ok_or_else(damaged)?;
            key.clone_into(&mut walk.last_key);
            (walk.visit)(key, value)?;
        }
        Ok(())
    }
}

/// `element` reaches to the end of its node. It has flags, the key's offset from itself, and the two sizes.
fn leaf_entry(element: &[u8]) -> Option<(&[u8], &[u8])> {
    let field = |offset| usize::try_from(u32_at(element, offset)?).ok();
    let (key, rest) = element.get(field(4)?..)?.split_at_checked(field(8)?)?;
    Some((key, rest.get(..field(12)?)?))
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    std::hash::Hasher::write(&mut hasher, bytes);
    std::hash::Hasher::finish(&hasher)
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}
