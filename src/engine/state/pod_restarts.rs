//! The episodes in which one static pod of a node had no running container. Each ends with a start.

use crate::observation::{APISERVER_POD_NAME, PodContainer};
use crate::time::MonotonicTime;
use crate::time::episodes::Episodes;

#[derive(Clone, Debug, Default)]
pub(super) struct PodRestarts {
    /// The containers in the last list that had a new one. Each start creates a container with a new ID.
    containers: Vec<PodContainer>,
    pub(super) episodes: Episodes,
}

impl PodRestarts {
    pub(super) fn observe(&mut self, at: MonotonicTime, name: &str, containers: &[PodContainer]) {
        let own = || containers.iter().filter(|container| container.name == name);
        // A container that exits at once is never listed as running. For the API server, the kubelet log shows that.
        let started = || own().filter(|container| container.is_running || name != APISERVER_POD_NAME);
        if let Some(new) = started().find(|container| self.containers.iter().all(|known| known.id != container.id)) {
            // The start time of the first container that defib sees is unknown.
            if !self.containers.is_empty() {
                self.episodes.begin(at);
                self.episodes.end(at);
            }
            if self.containers.iter().all(|known| known.pod_uid != new.pod_uid) {
                self.episodes.note_remedy(at);
            }
            self.containers = started().cloned().collect();
        }
        if !self.containers.is_empty() && !own().any(|container| container.is_running) {
            self.episodes.begin(at);
        }
    }
}
