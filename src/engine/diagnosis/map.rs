//! The map of causes: the parts of a control plane, what each of them needs, and the ways in which a part is unhealthy.
//!
//! A rule names its [`Component`] and its [`Ill`]. [`link`] derives from them which finding can explain which. Whether it
//! does, at this place and at this time, is for `incident`. The map names causes, and never permits an action.

use std::sync::LazyLock;

use super::{Rule, apiserver, etcd, host, machine, observer, workers};
use crate::finding::{Class, Layer};

/// One row of the map.
#[derive(Debug)]
pub struct PartSpec {
    /// The part that this row describes.
    pub part: Component,
    /// Its name for people.
    pub name: &'static str,
    /// The layer in which people see it.
    pub layer: Layer,
    /// On which nodes a fault must be to explain a finding of this part that is about the whole cluster.
    pub reach: Reach,
    /// What it needs.
    pub needs: &'static [(Need, &'static [Component])],
}

/// How a part needs another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It stops without that part, and so does everything that always needs it.
    Always,
    /// A fault there may stop it, but says nothing about the parts above.
    Directly,
    /// Only to start and to stay alive: a fault there explains that it is dead, and nothing else.
    ToLive,
}

/// On which nodes a fault must be to reach the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// On any.
    Any,
    /// On more than half of them.
    Most,
    /// On the one that held the VIP last.
    Holder,
}

macro_rules! parts {
    ($($part:ident $name:literal, $layer:ident, $reach:ident $(, $need:ident [$($used:ident),+])*;)+) => {
        /// The parts, from the ground up. Of findings that are equal in all else, the lowest is the root.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Component {
            $(#[doc = $name] $part,)+
        }

        /// Every part, in the order of [`Component`].
        pub static COMPONENTS: &[PartSpec] = &[$(PartSpec {
            part: Component::$part,
            name: $name,
            layer: Layer::$layer,
            reach: Reach::$reach,
            needs: &[$((Need::$need, &[$(Component::$used),+])),*],
        }),+];
    };
}

parts! {
    Sight "defib's network", Observer, Any;
    Own "defib's host and files", Observer, Any;
    Host "the host", Host, Any;
    Manager "the hosts' cluster", Host, Any;
    HostLoad "the host's load", Host, Any;
    Task "the host's tasks", Host, Any;
    Balloon "the VM's balloon", Host, Any, Directly [HostLoad];
    Vm "the VM", Host, Any, Directly [Host, HostLoad, Task], ToLive [Manager];
    VmNetwork "the VM's network", Host, Any;
    Cpu "CPU time", Machine, Any;
    Memory "memory", Machine, Any, Directly [Balloon];
    Disk "the disks", Machine, Any;
    Kernel "the kernel", Machine, Any, Directly [Task, Cpu, Memory, Disk];
    Network "the network", Machine, Any;
    Clock "the clock", Machine, Any;
    Machine "the machine", Machine, Any, Always [Vm, VmNetwork], Directly [Host, Task, Cpu, Memory, Disk, Kernel, Network];
    Talos "Talos's API", Machine, Any, Always [Machine], Directly [Cpu, Memory, Disk, Kernel, Network];
    Runtime "the container runtime", Machine, Any, Always [Machine], Directly [Cpu, Memory, Disk, Kernel];
    Kubelet "the kubelet", Machine, Any, Always [Machine, Runtime], Directly [Cpu, Memory, Disk, Kernel];
    EtcdMemory "etcd's memory", Etcd, Any, Directly [Memory];
    Wal "etcd's writes to its disk", Etcd, Any, Directly [Task, Cpu, Memory, Disk, Kernel];
    EtcdTrust "etcd's certificates", Etcd, Any;
    Member "a member of etcd", Etcd, Any, Always [Machine, EtcdTrust],
        Directly [Task, Cpu, Memory, Disk, Kernel, Network, Clock, Wal], ToLive [Runtime, EtcdMemory];
    Peers "etcd's member list", Etcd, Any;
    Data "etcd's data", Etcd, Any;
    Store "etcd's quorum", Etcd, Any, Always [Machine, Data, Member], Directly [Task, Cpu, Network, Wal, Peers];
    Joined "a member's place in etcd", Etcd, Any, Always [Member, Store], Directly [Cpu, Disk, Peers];
    Spare "etcd's spare members", Etcd, Any, Always [Joined], Directly [Peers];
    Access "the API servers' way to etcd", Apiserver, Any, Directly [Cpu, Wal, EtcdTrust, Data, Store];
    ApiTrust "the API servers' certificates", Apiserver, Any;
    ApiMemory "the API server's memory", Apiserver, Any, Directly [Memory];
    Api "an API server", Apiserver, Any, Always [Machine, Store, Joined, Access, ApiTrust],
        Directly [Cpu, Memory, Disk, Kernel, Network, Clock, Wal], ToLive [Runtime, Kubelet, ApiMemory];
    Controllers "the controller manager", Apiserver, Most, Always [Store, Api],
        Directly [Cpu, Memory, Wal], ToLive [Runtime, Kubelet];
    Scheduler "the scheduler", Apiserver, Most, Always [Store, Api], Directly [Cpu, Memory, Wal], ToLive [Runtime, Kubelet];
    Leases "the nodes' leases", Apiserver, Most, Always [Kubelet, Api], Directly [Vip];
    Vip "the VIP", Vip, Holder, Always [Machine, Store, Api], Directly [Cpu, Network, Leases];
}

/// Which part always needs which, through any steps: by user, then by what it uses.
static THROUGH: LazyLock<Vec<Vec<bool>>> = LazyLock::new(|| {
    let of = |user: &PartSpec| {
        let (mut needed, mut left) = (vec![false; COMPONENTS.len()], vec![user.part]);
        while let Some(part) = left.pop() {
            let always = part.spec().needs.iter().filter(|(need, _)| *need == Need::Always).flat_map(|(_, all)| *all);
            left.extend(always.filter(|used| !std::mem::replace(&mut needed[**used as usize], true)));
        }
        needed
    };
    COMPONENTS.iter().map(of).collect()
});

impl Component {
    /// Its row in the map.
    #[must_use]
    pub fn spec(self) -> &'static PartSpec {
        // The macro makes `COMPONENTS` and `Component` in the same order.
        &COMPONENTS[self as usize]
    }

    /// How its own row names this part.
    fn needs(self, used: Component) -> Option<Need> {
        self.spec().needs.iter().find(|(_, all)| all.contains(&used)).map(|(need, _)| *need)
    }
}

/// How a part is unhealthy. That decides what can explain the finding, and what the finding can explain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ill {
    /// Expired, corrupt, removed: it names its own reason. It stops what needs it.
    Wrong,
    /// It refuses or waits. Only a part that has stopped explains that. It stops what needs it.
    Away,
    /// It has ended. A shortage explains that, too. From the API server up so does a slow part, because Kubernetes ends
    /// slow pods. It stops what needs it.
    Dead,
    /// It is there and does not answer. Anything beneath explains that. It stops what needs it.
    Silent,
    /// It is used up, or has errors. That makes a fault of its direct users likely.
    Short,
    /// It takes too long. That makes a fault of its direct users likely.
    Slow,
    /// Anything beneath explains it, and it explains nothing.
    Aside,
    /// It has neither a cause nor an effect.
    Apart,
}

impl Ill {
    /// It stops what needs it.
    #[must_use]
    pub fn is_out(self) -> bool {
        matches!(self, Ill::Wrong | Ill::Away | Ill::Dead | Ill::Silent)
    }
}

/// When a cause explains its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Whichever was seen first: an API server cannot be ready without etcd.
    Always,
    /// If the cause began first.
    IfFirst,
    /// If the cause began first, and is fresh or grave. A weakness with which a cluster has lived for long is no reason
    /// for what happens now.
    IfFresh,
}

/// A link that the parts do not give, or give wrongly.
#[derive(Debug)]
pub struct Exception {
    /// The findings that are, or are not, the cause.
    pub causes: &'static [&'static Rule],
    /// Their effects.
    pub effects: &'static [&'static Rule],
    /// What holds instead; `None`: they explain none of these.
    pub link: Option<Link>,
    /// The reason, in a sentence.
    pub why: &'static str,
}

/// Every exception.
pub static EXCEPTIONS: &[Exception] = &[
    Exception {
        causes: &[&etcd::no_space::RULE],
        effects: &[&etcd::no_leader::RULE, &etcd::quorum_lost::RULE, &etcd::leader_flapping::RULE],
        link: None,
        why: "A full etcd still elects its leader, and serves reads.",
    },
    Exception {
        causes: &[&etcd::learner_stuck::RULE],
        effects: &[&etcd::member_down::RULE],
        link: Some(Link::Always),
        why: "A learner that is left in the member list keeps its own node from joining.",
    },
    Exception {
        causes: &[&etcd::member_down::RULE],
        effects: &[&etcd::learner_stuck::RULE],
        link: None,
        why: "A learner that has ended for any other reason is not reported as stuck.",
    },
    Exception {
        causes: &[&etcd::slow_disk::RULE],
        effects: &[&etcd::leader_flapping::RULE],
        link: Some(Link::IfFirst),
        why: "Elections add up slowly, so they show long after the disk became slow.",
    },
    Exception {
        causes: &[&etcd::near_quota::RULE],
        effects: &[&etcd::slow_disk::RULE],
        link: Some(Link::IfFirst),
        why: "A very large database makes commits slow on a disk that still syncs the log fast.",
    },
    Exception {
        causes: &[&apiserver::slow::RULE],
        effects: &[&apiserver::not_ready::RULE],
        link: None,
        why: "An API server that is not ready names the check that fails. That check is nearer to the cause.",
    },
    Exception {
        causes: &[&machine::memory_short::RULE],
        effects: &[&etcd::oom_killed::RULE, &apiserver::oom_killed::RULE],
        link: Some(Link::IfFirst),
        why: "A kill proves that the shortage matters, however old it is.",
    },
    Exception {
        causes: &[&apiserver::oom_killed::RULE],
        effects: &[&apiserver::not_ready::RULE, &apiserver::hung::RULE],
        link: Some(Link::IfFresh),
        why: "After a kill an API server starts again, and that is slow on a machine without memory.",
    },
    Exception {
        causes: &[&host::vm_busy::RULE],
        effects: &[&host::vm_paused::RULE],
        link: Some(Link::IfFirst),
        why: "A backup or a migration pauses its VM on purpose.",
    },
    Exception {
        causes: &[&machine::clock_source_unstable::RULE],
        effects: &[&machine::clock_skewed::RULE],
        link: Some(Link::Always),
        why: "An unstable clock source harms nothing but the time.",
    },
    Exception {
        causes: &[&machine::unreachable::RULE, &machine::frozen::RULE],
        effects: &[&apiserver::followed_node::RULE],
        link: Some(Link::IfFirst),
        why: "No API server should need another node. This finding shows that they do.",
    },
    Exception {
        causes: &[&machine::leaving::RULE],
        effects: &[&etcd::member_removed::RULE, &host::vm_stopped::RULE, &host::vm_destroyed::RULE],
        link: Some(Link::Always),
        why: "Cluster API removes the member of a Machine that it deletes, and then stops and destroys its VM.",
    },
    Exception {
        causes: &[&machine::unconfigured::RULE],
        effects: &[&observer::trust_mismatch::RULE],
        link: Some(Link::Always),
        why: "A Talos without a configuration makes a CA of its own.",
    },
    Exception {
        causes: &[&host::vm_destroyed::RULE],
        effects: &[&observer::hypervisor_unusable::RULE],
        link: Some(Link::Always),
        why: "defib no longer finds a VM that was destroyed.",
    },
    Exception {
        causes: &[&workers::vm_ended::RULE, &workers::starved::RULE, &workers::memory_short::RULE],
        effects: &[&workers::lost::RULE, &workers::flapping::RULE],
        link: Some(Link::Always),
        why: "defib asks a worker only after it was lost. Its fault says nothing about the control plane.",
    },
];

/// When one finding can explain another; `None`: never.
#[must_use]
pub fn link(cause: &Rule, effect: &Rule) -> Option<Link> {
    let names = |rules: &[&Rule], rule: &Rule| rules.iter().any(|one| std::ptr::eq(*one, rule));
    if let Some(row) = EXCEPTIONS.iter().find(|row| names(row.causes, cause) && names(row.effects, effect)) {
        return row.link;
    }
    if effect.ill == Ill::Apart || effect.class == Class::Advice || std::ptr::eq(cause, effect) {
        return None;
    }
    // Whatever defib saw last, it cannot see that end while it is cut off.
    if cause.part == Component::Sight {
        return Some(Link::Always);
    }
    // Within one part, the table's order decides.
    let before = || super::ALL.iter().find(|one| names(&[cause, effect], one)).is_some_and(|it| it.name == cause.name);
    let direct = match effect.part.needs(cause.part) {
        Some(Need::ToLive) => effect.ill == Ill::Dead,
        Some(Need::Always | Need::Directly) => true,
        None => cause.part == effect.part && before(),
    };
    let likely = match (cause.ill, effect.ill) {
        (_, Ill::Wrong) | (Ill::Aside | Ill::Apart, _) | (Ill::Short | Ill::Slow, Ill::Away) => false,
        (Ill::Slow, Ill::Dead) => effect.layer() >= Layer::Apiserver,
        (Ill::Short | Ill::Slow, _) => true,
        _ => return (direct || THROUGH[effect.part as usize][cause.part as usize]).then_some(Link::Always),
    };
    (direct && likely).then_some(Link::IfFresh)
}

/// The findings that can explain this one, from the ground up.
pub fn causes(effect: &Rule) -> impl Iterator<Item = (&'static Rule, Link)> {
    super::ALL.iter().filter_map(move |cause| Some((*cause, link(cause, effect)?)))
}

/// Whether one finding can lead to the other, through any others.
pub(crate) fn leads_to(cause: &Rule, effect: &'static Rule) -> bool {
    let mut reached = vec![effect];
    let mut next = 0;
    while let Some(one) = reached.get(next).copied() {
        if link(cause, one).is_some() {
            return true;
        }
        let new = causes(one).map(|(rule, _)| rule).filter(|rule| reached.iter().all(|known| known.name != rule.name));
        let new: Vec<_> = new.collect();
        reached.extend(new);
        next += 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::ALL;

    #[test]
    fn a_part_needs_only_parts_beneath_it_and_every_part_has_a_finding() {
        for row in COMPONENTS {
            let above = row.needs.iter().flat_map(|(_, all)| *all).filter(|used| **used >= row.part);
            // Kubelets renew their leases at the VIP, and kube-vip writes as they do. The earlier one is the cause.
            let allowed: &[&Component] = if row.part == Component::Leases { &[&Component::Vip] } else { &[] };
            assert_eq!(Vec::from_iter(above), allowed, "{}", row.name);
            assert!(ALL.iter().any(|rule| rule.part == row.part), "{}", row.name);
        }
        assert!(COMPONENTS.is_sorted_by_key(|row| row.layer));
    }

    #[test]
    fn advice_is_apart_and_a_loss_is_never_a_weakness() {
        for rule in ALL {
            assert!(rule.class != Class::Advice || rule.ill == Ill::Apart, "{}", rule.name);
            assert!(!rule.class.hurts() || rule.ill.is_out(), "{}", rule.name);
        }
    }

    #[test]
    fn a_weakness_reaches_its_direct_users_and_a_loss_reaches_everything_above() {
        let link = |cause, effect| link(super::super::rule(cause).unwrap(), super::super::rule(effect).unwrap());
        assert_eq!(link("machine-memory-short", "apiserver-down"), Some(Link::IfFresh));
        assert_eq!(link("machine-memory-short", "vip-lost"), None);
        assert_eq!(link("etcd-member-down", "vip-lost"), Some(Link::Always));
        assert_eq!(link("etcd-slow-disk", "etcd-member-down"), None);
        assert_eq!(link("kubelet-down", "apiserver-down"), Some(Link::Always));
        assert_eq!(link("kubelet-down", "apiserver-hung"), None);
        assert_eq!(link("host-unreachable", "apiserver-down"), None, "the machine itself answers");
        assert_eq!(link("machine-unreachable", "etcd-corrupt"), None);
    }
}
