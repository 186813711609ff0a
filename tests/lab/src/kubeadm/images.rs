//! Packs the lab's binaries into the images that kubeadm asks for.

use super::{KubeadmLabError, kube_vip};
use crate::layout::LabLayout;
use crate::node_components::image::{OciImage, write_oci_archive};
use crate::system::process::run_for_stdout;
use crate::talos::image_registry::build_image;

/// The registry does not exist, so a missing image is never pulled.
pub(super) const IMAGE_REPOSITORY_FLAG: &str = "--image-repository=lab.invalid";

/// Writes all images to [`LabLayout::image_archive_file`], and returns the name of the sandbox image. The tags are
/// kubeadm's, so etcd's tag differs from its real version.
pub(super) fn write_archive(layout: &LabLayout, version_flag: &str) -> Result<String, KubeadmLabError> {
    let kubeadm = layout.binary_symlink("kubeadm");
    let names =
        run_for_stdout(&kubeadm.to_string_lossy(), &["config", "images", "list", version_flag, IMAGE_REPOSITORY_FLAG])?;
    let mut images = Vec::new();
    // The preflight checks also want the images of the add-ons, which never run. The pause image stands in for them.
    let mut pause_image_aliases = Vec::new();
    for name in names.lines() {
        match name.split(['/', ':']).nth(1).unwrap_or_default() {
            "etcd" => images.push((vec![name.to_owned()], build_image(layout, "etcd", &["etcdctl", "etcdutl"])?)),
            binary @ ("kube-apiserver" | "kube-controller-manager" | "kube-scheduler") => {
                images.push((vec![name.to_owned()], build_image(layout, binary, &[])?));
            }
            _ => pause_image_aliases.push(name.to_owned()),
        }
    }
    if layout.uses_kube_vip() {
        images.push((vec![kube_vip::IMAGE.to_owned()], build_image(layout, kube_vip::PROGRAM, &[])?));
    }
    images.push((pause_image_aliases, OciImage::build_pause_image()?));
    write_oci_archive(&layout.image_archive_file(), &images)?;
    let sandbox_image = names.lines().find(|name| name.contains("/pause:"));
    sandbox_image.map(str::to_owned).ok_or(KubeadmLabError::MissingOutput("name of the sandbox image"))
}
