//! Whether etcd has a quorum, asked through Talos. Without a certificate for etcd nothing else shows it.

use std::time::Duration;

use defib_engine::observation::UnknownCause;

use super::{Talos, Trouble, detail, only, wire};

impl Talos {
    /// Shows that, at some moment of this call, a majority of etcd's voters follows a leader that exchanges messages
    /// with the member on this machine. From 3.5 on etcd lists its members only then. A status does not show this. With
    /// a single voter the list only shows that the voter is alive. A failure or a timeout shows nothing.
    ///
    /// # Errors
    /// [`Trouble`]. An older etcd lists its members from its own store. That is reported as a problem on our side,
    /// because defib has no way to ask it.
    pub async fn etcd_quorum(&self, deadline: Duration) -> Result<(), Trouble> {
        let (list, status) = self
            .ask(deadline, |machine| async move {
                let (mut one, mut other) = (machine.clone(), machine);
                let request = wire::EtcdMemberListRequest { query_local: true };
                let (list, status) =
                    tokio::try_join!(one.etcd_member_list(request), other.etcd_status(wire::Empty {}))?;
                Ok((list.into_inner().messages, status.into_inner().messages))
            })
            .await?;
        only(list, |message| message.metadata.as_ref())?;
        let status = only(status, |message| message.metadata.as_ref())?.member_status.unwrap_or_default();
        if asks_its_leader(&status.protocol_version) {
            return Ok(());
        }
        let version = detail(&status.protocol_version);
        let why = format!("etcd {version:?} tells through Talos who is in it without asking its leader");
        Err(Trouble::Unknown(UnknownCause::LocalError(why)))
    }
}

/// Whether an etcd of this version lists its members only if its leader confirms that it leads: from 3.5 on.
fn asks_its_leader(version: &str) -> bool {
    let mut numbers = version.split('.').map(str::parse::<u32>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= (3, 5))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etcd_before_3_5_answers_without_its_leader_and_so_may_one_that_does_not_say() {
        for version in ["3.5.0", "3.6.16", "3.10.1", "4.0.0"] {
            assert!(asks_its_leader(version), "{version}");
        }
        for version in ["3.4.27", "2.3.8", "", "3", "three.five"] {
            assert!(!asks_its_leader(version), "{version}");
        }
    }
}
