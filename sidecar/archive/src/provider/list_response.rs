//! Checks each page of a listing before object_store parses it.
//!
//! That library takes any XML for an empty page, and a page without a token for the last one, so a web server at the
//! endpoint would mean "there is no archive". It also fails at the first key that is no valid path. Here a page must say
//! that it is a listing and whether more follows, and such keys are removed.

use crate::provider::foreign;
use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::events::Event;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

/// Largest page, in bytes. Providers send at most 5,000 keys of 1 KiB.
const MAX_PAGE_BYTES: usize = 32 << 20;
/// Deepest nesting of elements in a page.
const MAX_DEPTH: usize = 16;

/// Why a response is not accepted as a page of a listing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadListing {
    #[error(
        "the response is not a complete listing of a bucket: check the endpoint, and any proxy before it"
    )]
    NotAListing,
    #[error(
        "the listing does not say whether it is complete: use a server that implements the provider's API"
    )]
    NoEnd,
    #[error(
        "the listing is truncated and has no new continuation token: an S3 server must implement ListObjectsV2"
    )]
    NoToken,
    #[error(
        "the listing is of another prefix than the requested one: check the endpoint, and any cache before it"
    )]
    OtherPrefix,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    /// ListObjectsV2, which GCS implements, too.
    S3,
    /// List Blobs.
    Azure,
}

/// A request for a page of a listing.
#[derive(Debug)]
pub(crate) struct ListRequest {
    dialect: Dialect,
    prefix: String,
    token: Option<String>,
}

impl ListRequest {
    /// Recognizes the request by the query of its URL.
    pub(crate) fn parse(query: &str) -> Option<ListRequest> {
        let mut query: BTreeMap<String, String> =
            url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let (dialect, token) = match query.contains_key("list-type") {
            true => (Dialect::S3, "continuation-token"),
            false if query.get("comp")? == "list" => (Dialect::Azure, "marker"),
            false => return None,
        };
        Some(ListRequest {
            dialect,
            prefix: query.remove("prefix").unwrap_or_default(),
            token: query.remove(token),
        })
    }

    /// Checks the body of a successful response, and returns it without the keys that are no valid paths.
    pub(crate) fn check(&self, body: &[u8]) -> Result<String, BadListing> {
        let text = String::from_utf8_lossy(body);
        let text = text.trim_start_matches('\u{feff}');
        let root = Element::parse(text).ok_or(BadListing::NotAListing)?;
        let items = match (self.dialect, root.name.as_str()) {
            (Dialect::S3, "ListBucketResult" | "ListBucketV2Result" | "ListObjectsV2Output") => &root,
            (Dialect::Azure, "EnumerationResults") => root.child("Blobs").ok_or(BadListing::NotAListing)?,
            _ => return Err(BadListing::NotAListing),
        };
        self.check_end(&root)?;
        if root.text_of("Prefix").is_some_and(|echo| echo.trim_matches('/') != self.prefix.trim_matches('/'))
        {
            return Err(BadListing::OtherPrefix);
        }
        let (mut page, mut copied) = (String::with_capacity(text.len()), 0);
        for item in &items.children {
            if self.is_skipped(item)? {
                page.push_str(&text[copied..item.span.start]);
                copied = item.span.end;
            }
        }
        Ok(page + &text[copied..])
    }

    /// Fails unless the page says that it is the last one, or where the next one begins.
    fn check_end(&self, root: &Element<'_>) -> Result<(), BadListing> {
        let (is_truncated, token) = match self.dialect {
            Dialect::S3 => {
                let flag =
                    root.text_of("IsTruncated").and_then(|flag| flag.trim().to_lowercase().parse().ok());
                (flag.ok_or(BadListing::NoEnd)?, root.text_of("NextContinuationToken").unwrap_or_default())
            }
            // The marker of the last page is empty.
            Dialect::Azure => (false, root.text_of("NextMarker").ok_or(BadListing::NoEnd)?),
        };
        let lacks_token = is_truncated && token.trim().is_empty();
        // With the token of the request, the client would ask for the same page forever.
        let repeats_token = self.token.as_deref() == Some(token.trim());
        if lacks_token || repeats_token {
            return Err(BadListing::NoToken);
        }
        Ok(())
    }

    fn is_skipped(&self, item: &Element<'_>) -> Result<bool, BadListing> {
        let (field, is_directory) = match item.name.as_str() {
            "Contents" => ("Key", false),
            "CommonPrefixes" => ("Prefix", true),
            "Blob" => ("Name", false),
            "BlobPrefix" => ("Name", true),
            "Error" => return Err(BadListing::NotAListing),
            _ => return Ok(false),
        };
        let field = item.child(field).ok_or(BadListing::NotAListing)?;
        let Some(key) = field.text() else {
            foreign::warn(field.content);
            return Ok(true);
        };
        if !key.starts_with(&self.prefix) {
            return Err(BadListing::OtherPrefix);
        }
        let path = key.strip_suffix('/').unwrap_or(&key);
        // A key that the library would normalize could pass for one of ours.
        if !Path::parse(path.trim_end()).is_ok_and(|parsed| parsed.as_ref() == path) {
            foreign::warn(&key);
            return Ok(true);
        }
        // Consoles create an empty object for each folder.
        Ok(!is_directory && key.ends_with('/'))
    }
}

/// An element of an XML document.
struct Element<'a> {
    name: String,
    /// Its bytes in the document, with its tags.
    span: Range<usize>,
    /// What is between its tags.
    content: &'a str,
    /// Azure's flag for a name with characters that XML cannot hold.
    is_encoded: bool,
    children: Vec<Element<'a>>,
}

impl<'a> Element<'a> {
    /// Returns the root; `None` if the document is malformed, cut off, too large, or continues after the root.
    fn parse(text: &'a str) -> Option<Element<'a>> {
        if text.len() > MAX_PAGE_BYTES {
            return None;
        }
        let mut reader = Reader::from_str(text);
        reader.config_mut().expand_empty_elements = true;
        let mut open: Vec<Element<'a>> = Vec::new();
        while open.len() < MAX_DEPTH {
            let start = usize::try_from(reader.buffer_position()).ok()?;
            let event = reader.read_event().ok()?;
            let end = usize::try_from(reader.buffer_position()).ok()?;
            match event {
                Event::Start(tag) => open.push(Element {
                    name: tag.local_name().as_ref().to_owned(),
                    span: start..end,
                    content: "",
                    is_encoded: tag
                        .try_get_attribute("Encoded")
                        .ok()?
                        .is_some_and(|flag| flag.value == "true"),
                    children: Vec::new(),
                }),
                Event::End(_) => {
                    let mut element = open.pop()?;
                    element.content = text.get(element.span.end..start)?;
                    element.span.end = end;
                    match open.last_mut() {
                        Some(parent) => parent.children.push(element),
                        None => return text.get(end..)?.trim().is_empty().then_some(element),
                    }
                }
                Event::Eof => break,
                _ => {}
            }
        }
        None
    }

    fn child(&self, name: &str) -> Option<&Element<'a>> {
        self.children.iter().find(|child| child.name == name)
    }

    fn text(&self) -> Option<Cow<'a, str>> {
        if self.is_encoded {
            return None;
        }
        quick_xml::escape::unescape(self.content).ok()
    }

    fn text_of(&self, child: &str) -> Option<Cow<'a, str>> {
        self.child(child)?.text()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const S3: &str = "continuation-token=old&list-type=2&prefix=p%2F";
    const AZURE: &str = "restype=container&comp=list&prefix=p%2F&marker=old";
    const LAST: &str = "<IsTruncated>false</IsTruncated>";
    const MORE: &str = "<IsTruncated>true</IsTruncated>";

    fn check(query: &str, body: &str) -> Result<String, BadListing> {
        ListRequest::parse(query).unwrap().check(body.as_bytes())
    }

    fn s3(end: &str, keys: &[&str]) -> String {
        let items: Vec<String> =
            keys.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
        format!(
            "<?xml version='1.0'?>\n<ListBucketResult xmlns='x'>{end}\n {}</ListBucketResult>",
            items.concat()
        )
    }

    fn azure(end: &str, keys: &[&str]) -> String {
        let items: Vec<String> = keys.iter().map(|key| format!("<Blob><Name>{key}</Name></Blob>")).collect();
        format!(
            "<EnumerationResults><Prefix>p/</Prefix><Blobs>{}</Blobs>{end}</EnumerationResults>",
            items.concat()
        )
    }

    #[test]
    fn a_page_passes_unchanged_unless_it_is_cut_off() {
        for (query, page) in [
            (S3, s3(LAST, &[])),
            (S3, s3(&format!("{MORE}<NextContinuationToken>new</NextContinuationToken>"), &["p/a&amp;b"])),
            (AZURE, azure("<NextMarker />", &[])),
            (AZURE, azure("<NextMarker>new</NextMarker>", &["p/a"])),
        ] {
            assert_eq!(check(query, &page).unwrap(), page);
            assert_eq!(check(query, &format!("\u{feff}{page}")).unwrap(), page);
            for length in 0..page.len() {
                assert_eq!(check(query, &page[..length]), Err(BadListing::NotAListing));
            }
        }
        assert!(ListRequest::parse("sig=secret&comp=block").is_none());
    }

    #[test]
    fn a_page_needs_evidence_that_it_is_the_requested_one_and_complete() {
        use BadListing::{NoEnd, NoToken, NotAListing, OtherPrefix};
        for (query, page, error) in [
            (S3, "<html><body>It works</body></html>".to_owned(), NotAListing),
            (S3, "<ListAllMyBucketsResult/>".to_owned(), NotAListing),
            (S3, "<a>".repeat(100_000) + &"</a>".repeat(100_000), NotAListing),
            (S3, s3(LAST, &[]) + "<Error/>", NotAListing),
            (S3, s3(&format!("{LAST}<Error/>"), &[]), NotAListing),
            (S3, s3("", &["p/a"]), NoEnd),
            (S3, s3(&format!("{MORE}<NextMarker>p/a</NextMarker>"), &["p/a"]), NoToken),
            (S3, s3(&format!("{MORE}<NextContinuationToken/>"), &[]), NoToken),
            (S3, s3(&format!("{MORE}<NextContinuationToken>old</NextContinuationToken>"), &[]), NoToken),
            (S3, s3(&format!("{LAST}<Prefix>q/</Prefix>"), &[]), OtherPrefix),
            (S3, s3(LAST, &["p%2Fa"]), OtherPrefix),
            (AZURE, s3(LAST, &[]), NotAListing),
            (
                AZURE,
                "<EnumerationResults><Containers/><NextMarker/></EnumerationResults>".to_owned(),
                NotAListing,
            ),
            (AZURE, azure("", &["p/a"]), NoEnd),
            (AZURE, azure("<NextMarker>old</NextMarker>", &[]), NoToken),
            (AZURE, azure("<NextMarker/>", &["q/a"]), OtherPrefix),
        ] {
            assert_eq!(check(query, &page), Err(error), "{page:.200}");
        }
    }

    #[test]
    fn keys_that_are_no_valid_paths_are_removed() {
        let keys = ["p//x", "p/a", "p/../x", "p/x&#9;y", "p/&#0;", "p/a ", "p/a/", "p/", "p/ä", "p//"];
        assert_eq!(check(S3, &s3(LAST, &keys)).unwrap(), s3(LAST, &["p/a", "p/ä"]));
        let page =
            azure("<NextMarker/>", &keys).replace("<Name>p//x", "<Name Encoded=\"true\">p%2F%EF%BF%BF");
        assert_eq!(check(AZURE, &page).unwrap(), azure("<NextMarker/>", &["p/a", "p/ä"]));
        let folder = |name| format!("{LAST}<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>");
        assert_eq!(check(S3, &s3(&folder("p//"), &[])).unwrap(), s3(LAST, &[]));
        assert_eq!(check(S3, &s3(&folder("p/a/"), &[])).unwrap(), s3(&folder("p/a/"), &[]));
    }
}
