//! The arguments of `synod-cluster image`.

use std::path::PathBuf;

use clap::Args;

use crate::image::ImageSpec;
use crate::images::USER;

/// Describes an image on the command line.
#[derive(Args, Debug)]
pub struct ImageArgs {
    /// The image's name, such as `orders` or `orders:1` [default tag: a hash of its content]
    #[arg(value_name = "NAME[:TAG]", value_parser = parse_reference)]
    reference: (String, Option<String>),
    /// Copy a file or folder into the image, with the shared libraries that its programs load
    /// [default target: its absolute path on this machine]
    #[arg(long, required = true, value_name = "PATH[:TARGET]", value_parser = parse_copy)]
    add: Vec<(PathBuf, String)>,
    /// Leave out the files and folders with this name, such as `site-packages`
    #[arg(long, value_name = "NAME")]
    exclude: Vec<String>,
    /// Set an environment variable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// The entrypoint, which runs as user 65532
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

impl ImageArgs {
    /// The image that the arguments describe.
    pub fn spec(&self) -> ImageSpec {
        let (name, tag) = self.reference.clone();
        ImageSpec {
            name,
            tag,
            files: self.add.clone(),
            excluded: self.exclude.clone(),
            environment: self.env.clone(),
            entrypoint: self.command.clone(),
            user: USER.into(),
            ..ImageSpec::default()
        }
    }
}

fn parse_reference(text: &str) -> Result<(String, Option<String>), String> {
    let text = text.strip_prefix("localhost/").unwrap_or(text);
    let (name, tag) = text.split_once(':').map_or((text, None), |(name, tag)| (name, Some(tag)));
    let is_valid = |part: &str| {
        let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        part.starts_with(is_alphanumeric) && part.chars().all(|c| is_alphanumeric(c) || "._-".contains(c))
    };
    if !is_valid(name) || !tag.is_none_or(is_valid) {
        return Err("use lowercase letters, digits, `.`, `_` and `-`, as in orders:0.1".into());
    }
    if tag == Some("latest") {
        return Err("Kubernetes would try to pull `latest` from a registry: choose another tag".into());
    }
    Ok((name.to_owned(), tag.map(str::to_owned)))
}

fn parse_copy(text: &str) -> Result<(PathBuf, String), String> {
    let (source, target) =
        text.split_once(':').map_or((text, None), |(source, target)| (source, Some(target)));
    let unreadable = |error| format!("cannot read {source}: {error}");
    let path = std::path::absolute(source).map_err(unreadable)?;
    path.metadata().map_err(unreadable)?;
    let target = target.map_or_else(|| path.display().to_string(), str::to_owned);
    if !target.starts_with('/') || target.split('/').any(|part| part == "..") {
        return Err("name the target as an absolute path without `..`, as in PATH:/app".into());
    }
    Ok((path, target))
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_that_a_node_cannot_use_are_rejected() {
        assert_eq!(parse_reference("orders"), Ok(("orders".into(), None)));
        assert_eq!(parse_reference("localhost/orders:0.1"), Ok(("orders".into(), Some("0.1".into()))));
        for text in ["", "Orders", "../orders", "orders:", "orders:latest", "orders:1:2"] {
            assert!(parse_reference(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_copy_has_an_existing_source_and_an_absolute_target() {
        let source = env!("CARGO_MANIFEST_DIR");
        assert_eq!(parse_copy(source), Ok((source.into(), source.into())));
        assert_eq!(parse_copy(&format!("{source}:/app")), Ok((source.into(), "/app".into())));
        for suffix in ["/missing", ":app", ":/../app"] {
            assert!(parse_copy(&format!("{source}{suffix}")).is_err(), "{suffix}");
        }
    }
}
