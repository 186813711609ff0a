//! Everything that the lab's Proxmox is told: its hosts, its guests with their configurations, and who may do what.
//!
//! It is one file. The program that answers reads it at every call; whoever breaks something changes it, and so does a
//! test. So a fault needs no way into the program, and what is broken can be read. A change is made under a lock and
//! appears whole. Left out: figures, which come from what runs (`beneath`), and tasks, which the program that answers
//! remembers.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::access::Access;
use super::neighbour::{NEIGHBOURS, Neighbour, Work};
use crate::lab::unix_ms;
use crate::layout::{Host, Node};
use crate::node::image::hex;

/// What a guest's state reads when no process holds it. Every other state is a word of QEMU's.
pub const STOPPED: &str = "stopped";
/// What a healthy guest's state reads.
pub const RUNNING: &str = "running";
/// How many guests one busy neighbour stands for. Four neighbours leave a node 2.6 % of a CPU, and 15 % once it has
/// priority. On a fast machine, a node with 3.7 % can keep serving.
const CROWD: u64 = 9;
/// A template, which never runs and whose memory nobody counts.
const TEMPLATE: u64 = 900;

/// Why an estate cannot be read or changed.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}", path.display())]
pub struct EstateError {
    /// The file.
    pub path: PathBuf,
    /// The reason.
    pub source: std::io::Error,
}

/// All of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estate {
    /// Whether the hosts have a majority. Without one nothing is started or changed.
    pub quorate: bool,
    /// The hosts.
    pub hosts: BTreeMap<Host, HostState>,
    /// The guests by their number.
    pub guests: BTreeMap<u64, Guest>,
    /// Who may do what.
    pub access: Access,
}

/// A host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    /// Whether it can be reached.
    pub reach: Reach,
    /// Whether it goes on telling the others its figures, every ten seconds.
    pub statistics: bool,
}

/// Whether a host can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reach {
    /// It can.
    Up,
    /// Its own cable is out. Its guests live on.
    Cut,
    /// It is dead with everything on it.
    Lost,
}

/// What kind of guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A virtual machine.
    Qemu,
    /// A container.
    Lxc,
}

impl Kind {
    /// As paths and rows have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Qemu => "qemu",
            Self::Lxc => "lxc",
        }
    }
}

/// A guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guest {
    /// Virtual machine or container.
    pub kind: Kind,
    /// On which host its configuration lies.
    pub host: Host,
    /// Its configuration as the API shows it, `lock` and `template` too.
    pub config: Map<String, Value>,
    /// [`STOPPED`], or what its QEMU says: `running`, `paused`, `prelaunch`, `io-error` and others.
    pub state: String,
    /// Whether its QEMU stands still and answers nothing.
    pub hung: bool,
    /// Of its process; another one after each start.
    pub pid: u64,
    /// When its process was started, in Unix seconds.
    pub started_s: u64,
    /// How often it was started or reset.
    pub boots: u64,
    /// What the high-availability manager has to do with it; none: nothing.
    pub ha: Option<Ha>,
    /// What a guest beside the nodes is busy with.
    pub work: Work,
}

/// A guest of the high-availability manager's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ha {
    /// What is wished: `started`, `stopped`, `disabled`, `ignored`.
    pub wish: String,
    /// What the manager has made of it; none while it has not seen it.
    pub state: Option<String>,
}

impl Estate {
    /// A healthy one: the nodes as 101 to 103, their neighbours, a template.
    pub fn healthy() -> Self {
        let host = HostState { reach: Reach::Up, statistics: true };
        let mut guests: BTreeMap<u64, Guest> = Node::ALL.into_iter().map(|node| (node.vm(), machine(node))).collect();
        guests.extend(NEIGHBOURS.iter().map(|neighbour| (neighbour.id, beside(neighbour))));
        let mut template = guest(Kind::Qemu, Host::Pve2, &json!({ "name": "talos", "memory": "4096", "template": 1 }));
        template.state = STOPPED.to_owned();
        guests.insert(TEMPLATE, template);
        Self {
            quorate: true,
            hosts: Host::ALL.into_iter().map(|name| (name, host)).collect(),
            guests,
            access: Access::usual(),
        }
    }

    /// Undoes everything that was broken or changed. A process that runs stays the same one.
    pub fn heal(&mut self) {
        let before = std::mem::replace(self, Self::healthy());
        for (id, guest) in &mut self.guests {
            let Some(old) = before.guests.get(id) else { continue };
            let runs_on = old.is_on();
            guest.boots = old.boots;
            guest.pid = old.pid + u64::from(!runs_on);
            guest.started_s = if runs_on { old.started_s } else { guest.started_s };
        }
    }

    /// Whether a host can be reached.
    pub fn reaches(&self, host: Host) -> bool {
        self.hosts.get(&host).is_none_or(|state| state.reach == Reach::Up)
    }
}

impl Guest {
    /// Whether a process holds it.
    pub fn is_on(&self) -> bool {
        self.state != STOPPED
    }

    /// What its state is taken for: a QEMU that answers nothing counts as one that runs.
    pub fn shown(&self) -> &str {
        if self.hung { RUNNING } else { &self.state }
    }

    /// A text of its configuration.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.config.get(key)?.as_str()
    }

    /// A number of its configuration, which has some of them as texts.
    pub fn number(&self, key: &str) -> Option<f64> {
        let value = self.config.get(key)?;
        value.as_f64().or_else(|| value.as_str()?.parse().ok())
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.text("name").or_else(|| self.text("hostname")).unwrap_or_default()
    }

    /// Its processors, of which it has no more than its host.
    pub fn cpus(&self, of_host: u64) -> u64 {
        self.whole("cores").unwrap_or(1).min(of_host)
    }

    /// Its memory in bytes.
    pub fn memory(&self) -> u64 {
        self.whole("memory").unwrap_or(512) << 20
    }

    /// Its share of the host's processors; none where its configuration names none.
    pub fn share(&self) -> Option<u64> {
        self.whole("cpuunits")
    }

    /// How much it counts against the host's other guests: its share; `usual` where it has none. One that burns counts
    /// for a crowd, for so few guests do not make a host that was promised many times over.
    pub fn weight(&self, usual: u64) -> u64 {
        self.share().unwrap_or(usual) * if self.work == Work::Burn { CROWD } else { 1 }
    }

    /// Whether it is a template.
    pub fn is_template(&self) -> bool {
        self.whole("template") == Some(1)
    }

    /// A new process holds it, and it runs.
    pub fn start(&mut self) {
        self.boot();
        self.state = RUNNING.to_owned();
        self.hung = false;
        self.pid += 1;
        self.started_s = unix_ms() / 1000;
    }

    /// It begins anew, in whatever process. What it was busy with is over.
    pub fn boot(&mut self) {
        self.boots += 1;
        self.work = Work::Idle;
    }

    /// No process holds it any more.
    pub fn stop(&mut self) {
        self.state = STOPPED.to_owned();
        self.hung = false;
        self.work = Work::Idle;
    }

    /// What a change of its configuration changes.
    pub fn digest(&self) -> String {
        let text = Value::from(self.config.clone()).to_string();
        hex(ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref())
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "no configuration has a negative one")]
    fn whole(&self, key: &str) -> Option<u64> {
        self.number(key).map(|number| number as u64)
    }
}

/// A control-plane node with the default share, as Talos's own guide for Proxmox has it.
fn machine(node: Node) -> Guest {
    let id = node.vm();
    let config = json!({
        "agent": "1",
        "boot": "order=scsi0",
        "cores": 2,
        "cpu": "x86-64-v2-AES",
        "cpuunits": 100,
        "memory": "1536",
        "name": node.name(),
        "net0": format!("virtio=02:00:00:00:01:{:02X},bridge=vmbr0", id - 100),
        "onboot": 1,
        "ostype": "l26",
        "scsi0": format!("local-lvm:vm-{id}-disk-0,size=32G"),
        "scsihw": "virtio-scsi-single",
        "smbios1": format!("uuid={}", node.uuid()),
        "sockets": 1,
        "tags": "control-plane;talos",
    });
    Guest { pid: id * 100, ..guest(Kind::Qemu, Host::Pve1, &config) }
}

fn beside(neighbour: &Neighbour) -> Guest {
    let Neighbour { id, name, host, kind, cores, memory_mib, .. } = *neighbour;
    let config = match kind {
        Kind::Qemu => json!({
            "cores": cores,
            "cpuunits": 100,
            "memory": memory_mib.to_string(),
            "name": name,
            "onboot": 1,
            "smbios1": format!("uuid=00000000-0000-4000-8000-000000000{id}"),
        }),
        Kind::Lxc => json!({
            "arch": "amd64",
            "cores": cores,
            "cpuunits": 100,
            "hostname": name,
            "memory": memory_mib,
            "onboot": 1,
            "ostype": "debian",
            "rootfs": format!("local-lvm:vm-{id}-disk-0,size=8G"),
            "swap": 0,
            "unprivileged": 1,
        }),
    };
    let ha = (host == Host::Pve2).then(|| Ha { wish: "started".to_owned(), state: Some("started".to_owned()) });
    Guest { pid: id * 100, ha, ..guest(kind, host, &config) }
}

fn guest(kind: Kind, host: Host, config: &Value) -> Guest {
    Guest {
        kind,
        host,
        config: config.as_object().cloned().unwrap_or_default(),
        state: RUNNING.to_owned(),
        hung: false,
        pid: 0,
        started_s: unix_ms() / 1000,
        boots: 0,
        ha: None,
        work: Work::Idle,
    }
}

/// Where an estate is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EstateFile(PathBuf);

impl EstateFile {
    /// In this file, which need not be there yet.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes one, whatever was there.
    ///
    /// # Errors
    /// What the system says.
    pub fn write(&self, estate: &Estate) -> Result<(), EstateError> {
        let fresh = self.0.with_extension("fresh");
        let text = serde_json::to_vec_pretty(estate).map_err(std::io::Error::from);
        let written =
            text.and_then(|text| std::fs::write(&fresh, text)).and_then(|()| std::fs::rename(&fresh, &self.0));
        written.map_err(|source| self.failed(source))
    }

    /// Reads it.
    ///
    /// # Errors
    /// It is not there, or holds something else.
    pub fn read(&self) -> Result<Estate, EstateError> {
        let read = || -> std::io::Result<Estate> { Ok(serde_json::from_slice(&std::fs::read(&self.0)?)?) };
        read().map_err(|source| self.failed(source))
    }

    /// Changes it, one at a time; gives what it was and what it is.
    ///
    /// # Errors
    /// As [`EstateFile::read`] and [`EstateFile::write`].
    pub fn change(&self, change: impl FnOnce(&mut Estate)) -> Result<(Estate, Estate), EstateError> {
        let lock = self.0.with_extension("lock");
        let locked = File::options().create(true).truncate(false).write(true).open(&lock);
        // Until it is closed.
        let _locked = locked.and_then(|file| file.lock().map(|()| file)).map_err(|source| self.failed(source))?;
        let before = self.read()?;
        let mut after = before.clone();
        change(&mut after);
        self.write(&after)?;
        Ok((before, after))
    }

    fn failed(&self, source: std::io::Error) -> EstateError {
        EstateError { path: self.0.clone(), source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healed_guest_keeps_its_process_unless_it_was_off() {
        let mut estate = Estate::healthy();
        for guest in estate.guests.values_mut() {
            guest.started_s = 7;
        }
        let paused = estate.guests.get_mut(&101).unwrap();
        paused.state = "paused".to_owned();
        paused.config.insert("lock".to_owned(), json!("backup"));
        estate.guests.get_mut(&102).unwrap().state = STOPPED.to_owned();
        let pids = [101, 102].map(|id| estate.guests[&id].pid);
        estate.heal();
        let [paused, stopped] = [101, 102].map(|id| estate.guests[&id].clone());
        assert_eq!((paused.state.as_str(), paused.pid, paused.started_s), (RUNNING, pids[0], 7));
        assert_eq!(paused.config.get("lock"), None);
        assert_eq!((stopped.state.as_str(), stopped.pid), (RUNNING, pids[1] + 1));
        assert!(stopped.started_s > 7);
    }

    #[test]
    fn what_is_written_is_read_and_a_change_shows_in_the_digest() {
        let path = std::env::temp_dir().join(format!("defib-lab-estate-{}.json", std::process::id()));
        let file = EstateFile::at(&path);
        file.write(&Estate::healthy()).unwrap();
        let share = |estate: &mut Estate| {
            estate.guests.get_mut(&101).unwrap().config.insert("cpuunits".to_owned(), json!(1024));
        };
        let (before, after) = file.change(share).unwrap();
        let read = file.read();
        for rest in ["json", "lock"] {
            std::fs::remove_file(path.with_extension(rest)).unwrap();
        }
        assert_eq!(read.unwrap(), after);
        assert_eq!((before.guests[&101].share(), after.guests[&101].share()), (Some(100), Some(1024)));
        assert_ne!(before.guests[&101].digest(), after.guests[&101].digest());
        assert!(file.read().is_err());
    }
}
