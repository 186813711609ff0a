//! Which node holds the VIP, and who answers there.

use std::time::Duration;

use super::{Look, View};
use crate::observation::{Apiserver, Failure, Identity, NodeName, Path, ProbeKind, Target, TlsFault};

/// kube-vip's lease expires after 5 s, or after 15 s with the lease settings of Kubernetes. Then an API server that is
/// ready takes the VIP.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(20);

/// The server that answers at the VIP, if defib does not recognise it as a working API server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipStranger {
    /// It is one of the cluster's nodes.
    pub ours: bool,
    /// Which server answers, and how, in a sentence.
    pub is: String,
}

impl<'a> View<'a> {
    /// The port of the control plane endpoint, if the endpoint is a load balancer. Then no node counts as its holder.
    #[must_use]
    pub fn load_balancer_port(&self) -> Option<u16> {
        match self.world.latest(&Target::Vip(self.cluster.clone()), ProbeKind::Vip)?.path {
            Path::LoadBalancer(port) => Some(port),
            _ => None,
        }
    }

    /// The node whose API server is to blame for a lost VIP, if any API server is. It is the last holder, once another
    /// API server has been ready for so long that it would have taken the VIP over. With a single node, it is that
    /// node. `None`: any node, or unknown.
    #[must_use]
    pub fn vip_waits_for(&self) -> Option<&'a NodeName> {
        if let [only] = self.nodes() {
            return Some(only);
        }
        let long = |node: &&NodeName| {
            let since = self.world.windows.ready_since(node);
            since.is_some_and(|since| self.now.since(since) > TAKEN_OVER_WITHIN)
        };
        self.nodes().iter().find(long).and(self.closed_vip_holder().or(self.world.windows.holder()))
    }

    /// The node that holds a VIP at which no API server answers, by the word of its machine. Without Talos: the only
    /// node that refuses connections as the VIP does.
    pub(crate) fn closed_vip_holder(&self) -> Option<&'a NodeName> {
        if self.load_balancer_port().is_some() {
            return None;
        }
        if self.settings.sources.contains(&ProbeKind::TalosIdentity) {
            return self.vip_holder_by_machine();
        }
        let refused = |look: Look<'_>| look.failure() == Some(&Failure::Refused);
        let vip = self.look(&Target::Vip(self.cluster.clone()), ProbeKind::Vip);
        let mut alike = self.nodes().iter().filter(|node| refused(self.look_node(node, ProbeKind::Apiserver)));
        alike.next().filter(|_| refused(vip) && alike.next().is_none())
    }

    /// The node that holds the VIP now: by its certificate, or by the word of its machine if no API server answers
    /// there.
    #[must_use]
    pub fn vip_holder(&self) -> Option<&'a NodeName> {
        match self.look(&Target::Vip(self.cluster.clone()), ProbeKind::Vip).facts() {
            Some(_) => self.world.windows.holder(),
            None => self.vip_holder_by_machine().filter(|_| self.load_balancer_port().is_none()),
        }
    }

    /// The one node whose machine says that it has the VIP. `None`: none says so, or several do while it moves.
    #[must_use]
    pub fn vip_holder_by_machine(&self) -> Option<&'a NodeName> {
        let has = |node: &&NodeName| self.get::<Identity>(node).is_ok_and(|who| who.holds_vip == Some(true));
        let mut holders = self.nodes().iter().filter(has);
        holders.next().filter(|_| holders.next().is_none())
    }

    /// The server that answers at the VIP, if it is not a known API server of this cluster. `None`: it is one, or
    /// nothing answers.
    #[must_use]
    pub fn vip_stranger(&self) -> Option<VipStranger> {
        let look = self.look(&Target::Vip(self.cluster.clone()), ProbeKind::Vip);
        let ours = |is: String| Some(VipStranger { ours: true, is });
        let foreign = |is: String| Some(VipStranger { ours: false, is });
        match look.failure() {
            Some(failure @ (Failure::Refused | Failure::Reset)) if self.load_balancer_port().is_some() => {
                ours(format!("the load balancer's host answers, but forwards nothing: {failure}"))
            }
            Some(Failure::Refused) => {
                let refuses =
                    |node: &&NodeName| self.look_node(node, ProbeKind::Apiserver).failure() == Some(&Failure::Refused);
                let mut refusing = self.nodes().iter().filter(refuses);
                let holder = self.world.windows.holder().filter(|node| refuses(node));
                let only = refusing.next().filter(|_| refusing.next().is_none());
                match holder.or(only) {
                    Some(node) => ours(format!("the VIP seems to be on {node}, whose API server does not run")),
                    None => {
                        foreign("a machine answers at the VIP, but the API server's port is closed there".to_owned())
                    }
                }
            }
            Some(Failure::Reset) => foreign("a machine answers at the VIP, but closes every connection".to_owned()),
            // TLS checks the CA of a certificate before its names. So this certificate comes from the cluster's own CA.
            Some(Failure::Tls { fault: TlsFault::WrongName, .. }) => ours(
                "the server at the VIP has a certificate of this cluster, but one that does not name this address"
                    .to_owned(),
            ),
            Some(failure) if failure.is_unreadable() => {
                let all_known = self.nodes().iter().all(|node| self.get::<Apiserver>(node).is_ok());
                let who = if all_known { "is no API server of this cluster" } else { "may belong to another cluster" };
                foreign(format!("the server at the VIP {who}: {failure}"))
            }
            Some(_) => None,
            None if look.facts().is_some() && self.world.windows.holder_is_unknown(self.nodes()) => {
                foreign("the server at the VIP has a certificate of no API server of this cluster".to_owned())
            }
            None => None,
        }
    }
}
