//! The cluster's namespaces and links. Every step can be repeated: it keeps what exists and
//! creates what is missing.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use rustix::mount::{UnmountFlags, unmount};
use serde_json::Value;

use crate::error::{Error, IoContext, Result};
use crate::layout::{Layout, Link, Node};
use crate::process::{dir_entry_names, network_namespace, pinned_namespace};
use crate::run;

/// Creates all namespaces, links, addresses and routes that are missing.
///
/// # Errors
/// [`Error::AddressesInUse`] before anything is changed; otherwise the error of the failed command.
pub(crate) fn ensure(layout: &Layout, nodes: &[Node]) -> Result<()> {
    check_addresses_free(layout)?;
    fs::create_dir_all(&layout.run).at("create", &layout.run)?;
    ensure_control_plane_namespace(layout)?;
    for node in nodes {
        ensure_node(layout, node)?;
    }
    for node in nodes {
        ensure_routes(layout, node, nodes)?;
    }
    Ok(())
}

/// Fails if anything other than this cluster uses the link's addresses on this machine.
///
/// # Errors
/// [`Error::AddressesInUse`].
pub(crate) fn check_addresses_free(layout: &Layout) -> Result<()> {
    let read = |what: &[&str]| -> Result<Value> {
        let text = run::output(Command::new("ip").arg("-j").args(what))?;
        Ok(serde_json::from_str(text.trim()).unwrap_or(Value::Null))
    };
    let addresses = read(&["-4", "address", "show"])?;
    let routes = read(&["-4", "route", "show", "table", "all"])?;
    match find_address_conflict(&layout.link, &layout.host_link(), &addresses, &routes) {
        Some(user) => Err(Error::AddressesInUse { wanted: layout.link.cidr(), user }),
        None => Ok(()),
    }
}

/// Finds a user of `link`'s addresses other than `own` in the output of `ip -j`. Routes wider than a
/// /16, such as a default route or a company's whole private range, do not count: more specific
/// routes may override them.
fn find_address_conflict(link: &Link, own: &str, addresses: &Value, routes: &Value) -> Option<String> {
    for interface in addresses.as_array().into_iter().flatten() {
        let name = interface["ifname"].as_str().unwrap_or("?");
        for info in interface["addr_info"].as_array().into_iter().flatten() {
            let address: Option<Ipv4Addr> = info["local"].as_str().and_then(|text| text.parse().ok());
            let prefix = info["prefixlen"].as_u64().and_then(|n| u8::try_from(n).ok()).unwrap_or(32);
            if name != own && address.is_some_and(|address| link.overlaps(address, prefix)) {
                return Some(format!("the interface {name} ({})", info["local"].as_str().unwrap_or("?")));
            }
        }
    }
    for route in routes.as_array().into_iter().flatten() {
        let device = route["dev"].as_str().unwrap_or("?");
        let text = route["dst"].as_str().unwrap_or("default");
        let (address, prefix) = text.split_once('/').unwrap_or((text, "32"));
        let (Ok(address), Ok(prefix)) = (address.parse::<Ipv4Addr>(), prefix.parse::<u8>()) else { continue };
        if device != own && prefix >= 16 && link.overlaps(address, prefix) {
            return Some(format!("the route to {text} by {device}"));
        }
    }
    None
}

fn ensure_control_plane_namespace(layout: &Layout) -> Result<()> {
    let outer = layout.netns();
    let host = layout.host_link();
    ensure_namespace(&outer)?;
    if !has_link(None, &host) || !has_link(Some(&outer), "uplink") {
        let _ = run::succeeds(&mut ip(None, &["link", "del", &host]));
        run_ip(None, &["link", "add", &host, "type", "veth", "peer", "name", "uplink", "netns", &outer])?;
    }
    run_ip(None, &["address", "replace", &format!("{}/30", layout.link.host()), "dev", &host])?;
    run_ip(None, &["link", "set", &host, "up"])?;
    let at = Some(outer.as_str());
    run_ip(at, &["link", "set", "lo", "up"])?;
    run_ip(at, &["address", "replace", &format!("{}/30", layout.link.cluster()), "dev", "uplink"])?;
    run_ip(at, &["link", "set", "uplink", "up"])?;
    if !has_link(at, "br0") {
        run_ip(at, &["link", "add", "br0", "type", "bridge"])?;
    }
    set_address(at, layout, layout.addresses().api, "br0")?;
    run_ip(at, &["link", "set", "br0", "up"])
}

/// Gives a link an address in the nodes' network.
fn set_address(namespace: Option<&str>, layout: &Layout, address: IpAddr, link: &str) -> Result<()> {
    let address_and_prefix = format!("{address}/{}", layout.addresses().prefix);
    let mut args = vec!["address", "replace", &address_and_prefix, "dev", link];
    if address.is_ipv6() {
        // Skip IPv6 duplicate address detection: it takes a second, during which no program can bind the address.
        args.push("nodad");
    }
    run_ip(namespace, &args)
}

fn ensure_node(layout: &Layout, node: &Node) -> Result<()> {
    let outer = layout.netns();
    ensure_namespace(&node.netns)?;
    if !has_link(Some(&outer), &node.port) || !has_link(Some(&node.netns), "eth0") {
        let _ = run::succeeds(&mut ip(Some(&outer), &["link", "del", &node.port]));
        let peer = ["peer", "name", "eth0", "netns", &node.netns];
        run_ip(Some(&outer), &[&["link", "add", &node.port, "type", "veth"][..], &peer].concat())?;
    }
    run_ip(Some(&outer), &["link", "set", &node.port, "master", "br0", "up"])?;
    let at = Some(node.netns.as_str());
    run_ip(at, &["link", "set", "lo", "up"])?;
    set_address(at, layout, node.address, "eth0")?;
    run_ip(at, &["link", "set", "eth0", "up"])?;
    let forward = if layout.config.ipv6 { "ipv6/conf/all/forwarding" } else { "ipv4/ip_forward" };
    let forward = format!("echo 1 > /proc/sys/net/{forward}");
    run::output(&mut in_namespace(&node.netns, "sh", &["-c", &forward]))?;
    ensure_mount_namespace(node)
}

fn ensure_routes(layout: &Layout, node: &Node, nodes: &[Node]) -> Result<()> {
    // The API server calls webhooks at the addresses of their pods.
    run_ip(Some(&layout.netns()), &["route", "replace", &node.pods, "via", &node.address.to_string()])?;
    let at = Some(node.netns.as_str());
    run_ip(at, &["route", "replace", "default", "via", &layout.addresses().api.to_string()])?;
    for other in nodes.iter().filter(|other| other.number != node.number) {
        run_ip(at, &["route", "replace", &other.pods, "via", &other.address.to_string()])?;
    }
    Ok(())
}

fn ensure_namespace(name: &str) -> Result<()> {
    if network_namespace(name).is_some() {
        return Ok(());
    }
    // An interrupt between the creation of the file and its mount leaves a plain file,
    // which `ip` would reject.
    let file = Path::new("/run/netns").join(name);
    if file.exists() {
        fs::remove_file(&file).at("remove", &file)?;
    }
    run_ip(None, &["netns", "add", name])
}

/// The fixed paths to which kubelet, containerd and the CNI plugins write, and the node's own directory for each.
const NODE_PATHS: &[(&str, &str)] = &[
    ("/var/lib/kubelet", "kubelet"),
    ("/var/lib/cni", "cni-cache"),
    ("/var/log", "var-log"),
    ("/run/containerd", "shim-sockets"),
];

/// Creates a mount namespace for a node. The mounts of its kubelet and containers end with it, and the paths
/// that are fixed in kubelet (`/var/lib/kubelet`, `/var/log/containers`) are separate for each node.
pub(crate) fn ensure_mount_namespace(node: &Node) -> Result<()> {
    if pinned_namespace(&node.mountns).is_some() {
        return Ok(());
    }
    let folder = node.mountns.parent().unwrap_or(Path::new("/run"));
    fs::create_dir_all(folder).at("create", folder)?;
    if !is_mount(folder)? {
        // The mount must not propagate into the namespace that it pins.
        run::output(Command::new("mount").args(["--bind"]).arg(folder).arg(folder))?;
    }
    run::output(Command::new("mount").arg("--make-private").arg(folder))?;
    fs::write(&node.mountns, "").at("write", &node.mountns)?;
    let mut script = String::from("set -e; mount --make-rshared /");
    for (destination, own) in NODE_PATHS {
        let own = node.state.join(own);
        fs::create_dir_all(&own).at("create", &own)?;
        fs::create_dir_all(destination).at("create", Path::new(destination))?;
        script.push_str(&format!(
            "; mount --bind \"$1/{}\" {destination}",
            own.file_name().unwrap_or_default().display()
        ));
    }
    run::output(
        Command::new("unshare")
            .arg(format!("--mount={}", node.mountns.display()))
            .args(["--propagation", "private", "sh", "-c", &script, "sh"])
            .arg(&node.state),
    )?;
    Ok(())
}

/// Removes every namespace, pin and link of the cluster. Its processes must have ended before.
///
/// # Errors
/// The first error.
pub(crate) fn remove(layout: &Layout) -> Result<()> {
    let pins = layout.run.join("mnt");
    for name in dir_entry_names(&pins) {
        unpin(&pins.join(name))?;
    }
    for mount in mounts_under(&layout.run)? {
        unmount(&mount, UnmountFlags::DETACH)
            .map_err(std::io::Error::from)
            .at("unmount", Path::new(&mount))?;
    }
    if has_link(None, &layout.host_link()) {
        run_ip(None, &["link", "del", &layout.host_link()])?;
    }
    let own = layout.netns();
    for name in dir_entry_names(Path::new("/run/netns")) {
        if name == own || name.starts_with(&format!("{own}-n")) {
            let file = Path::new("/run/netns").join(&name);
            if network_namespace(&name).is_some() {
                run_ip(None, &["netns", "del", &name])?;
            } else {
                fs::remove_file(&file).at("remove", &file)?;
            }
        }
    }
    Ok(())
}

/// Removes a node's mount namespace and its mounts. Its processes must have ended before.
///
/// # Errors
/// If its pin cannot be removed.
pub(crate) fn remove_mount_namespace(node: &Node) -> Result<()> {
    unpin(&node.mountns)
}

fn unpin(pin: &Path) -> Result<()> {
    while pinned_namespace(pin).is_some() {
        unmount(pin, UnmountFlags::DETACH).map_err(std::io::Error::from).at("unmount", pin)?;
    }
    Ok(())
}

/// Removes empty directories that were created for [`NODE_PATHS`]. This is done only when no cluster is left,
/// because removing a directory also removes another namespace's mount on it.
pub(crate) fn remove_node_paths() {
    for (destination, _) in NODE_PATHS.iter().filter(|(destination, _)| *destination != "/var/log") {
        let _ = fs::remove_dir(destination);
    }
}

/// The mount points under a directory, deepest first.
///
/// # Errors
/// If the kernel's table cannot be read.
pub(crate) fn mounts_under(folder: &Path) -> Result<Vec<String>> {
    let table = Path::new("/proc/self/mountinfo");
    let text = fs::read_to_string(table).at("read", table)?;
    let all: BTreeSet<String> = text
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .map(unescape)
        .filter(|point| Path::new(point).starts_with(folder))
        .collect();
    Ok(all.into_iter().rev().collect())
}

fn is_mount(path: &Path) -> Result<bool> {
    Ok(mounts_under(path)?.iter().any(|point| Path::new(point) == path))
}

/// Decodes a mount point: the kernel writes space, tab, newline and backslash as three octal digits.
fn unescape(text: &str) -> String {
    let mut out = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'\\' {
            let digits: Vec<u8> = bytes.by_ref().take(3).collect();
            out.push(digits.iter().fold(0u8, |n, d| n.wrapping_mul(8).wrapping_add(d.wrapping_sub(b'0'))));
        } else {
            out.push(byte);
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// A command in a network namespace. It does not use `ip netns exec`, which mounts another
/// /sys without the cgroups.
pub(crate) fn in_namespace(name: &str, program: &str, args: &[&str]) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{name}")).arg("--").arg(program).args(args);
    command
}

/// `ip`, in a namespace or on this machine.
pub(crate) fn ip(namespace: Option<&str>, args: &[&str]) -> Command {
    let mut command = Command::new("ip");
    if let Some(name) = namespace {
        command.args(["-n", name]);
    }
    command.args(args);
    command
}

/// Runs `ip`.
///
/// # Errors
/// If it fails.
pub(crate) fn run_ip(namespace: Option<&str>, args: &[&str]) -> Result<()> {
    run::output(&mut ip(namespace, args)).map(drop)
}

fn has_link(namespace: Option<&str>, name: &str) -> bool {
    run::succeeds(&mut ip(namespace, &["link", "show", "dev", name]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn address_conflict(addresses: Value, routes: Value) -> Option<String> {
        find_address_conflict(&Link::parse("172.30.8.4/30").unwrap(), "sy01234567", &addresses, &routes)
    }

    #[test]
    fn an_interface_with_the_addresses_is_named() {
        let addresses =
            json!([{"ifname": "docker0", "addr_info": [{"local": "172.30.0.1", "prefixlen": 16}]}]);
        assert_eq!(address_conflict(addresses, json!([])).unwrap(), "the interface docker0 (172.30.0.1)");
    }

    #[test]
    fn a_route_to_the_addresses_is_named() {
        let routes = json!([{"dst": "default", "dev": "eth0"}, {"dst": "172.30.8.0/24", "dev": "tun0"}]);
        assert_eq!(address_conflict(json!([]), routes).unwrap(), "the route to 172.30.8.0/24 by tun0");
    }

    #[test]
    fn own_link_and_wide_routes_are_not_conflicts() {
        let addresses =
            json!([{"ifname": "sy01234567", "addr_info": [{"local": "172.30.8.5", "prefixlen": 30}]}]);
        let routes = json!([
            {"dst": "172.30.8.4/30", "dev": "sy01234567"},
            {"dst": "172.16.0.0/12", "dev": "tun0"},
            {"type": "local", "dst": "172.30.8.5", "dev": "sy01234567"},
        ]);
        assert_eq!(address_conflict(addresses, routes), None);
    }

    #[test]
    fn octal_escapes_of_mount_points_are_read() {
        assert_eq!(unescape("/a\\040b\\134c"), "/a b\\c");
    }
}
