//! A hostile tenant uses names whose plain xxh3 hashes are those of another's streams. The log's keyed hashes keep them apart.

use super::*;
use crate::remote::checkpoints::client_of;
use serde_json::json;
use synod_client::Client;

/// Streams of the victim, each with a tag of the hostile tenant.
const TWINS: [(&str, &str); 3] = [
    (
        "account:17",
        "t:qfskpdlgtnilqudzxzwmistmcxyjigzgdisirwuartxckcxlwouicmegrdrgxkquexdqbqcjaxpsut\
         gedpglkckfbbeqabzugdhilnstknbngcsosxklzryniesgvm",
    ),
    (
        "account:18",
        "t:hdocidmjgmejeijvjxvlmdhdzqoouqfzhiocopfxqdsllkjfrusmitxjwrpyunfzhyiyabyblvchrd\
         wmygptreqstdcmhfewiuycjfbsyhbvwmkjlszpaspucvphch",
    ),
    (
        "config:mode",
        "t:oihkhserqgaiarcsevrhajlmhvjfundiovnenibdramqoixnevzxagzugwwnkpeifelzrgkjsnlsti\
         aronxcrffojpegaxnvqxjxwywepqqxjfmvoodenjtlujwred",
    ),
];

/// Uses a stream as a row, which takes every kind of condition, while entries and tombstones of its twin come in between.
async fn assert_unaffected(victim: &Client, hostile: &Client) {
    for (stream, twin) in TWINS {
        let ((table, key), (twin_table, twin_key)) =
            (stream.split_once(':').unwrap(), twin.split_once(':').unwrap());
        let (table, twins) = (victim.table(table), hostile.table(twin_table));
        let twin_version = twins.put(twin_key, "twin", 0).await.unwrap();
        assert_eq!(table.get(key).await.unwrap(), None);
        let first = table.put(key, "first", 0).await.unwrap();
        let twin_version = twins.put(twin_key, "twin", twin_version).await.unwrap();
        let second = table.put(key, "second", first).await.unwrap();
        twins.delete(twin_key, twin_version).await.unwrap();
        for stale in [0, first, twin_version] {
            let error = table.put(key, "stale", stale).await.unwrap_err();
            assert!(format!("{error:?}").contains("ConditionFailed"), "{error:?}");
        }
        assert_eq!(table.get(key).await.unwrap().unwrap().version, second);
        assert_eq!(victim.stream(stream).load().await.unwrap().0.len(), 2);
        table.delete(key, second).await.unwrap();
        twins.put(twin_key, "twin", 0).await.unwrap();
        table.put(key, "again", 0).await.unwrap();
    }
}

#[tokio::test]
async fn colliding_tags_do_not_reach_another_tenant() {
    let mut hostile = grant("t", &["read", "append", "delete"]);
    hostile["categories"] = json!({"read": ["t"], "append": ["t"]});
    let secured = SecuredCluster::start(1, &[grant("bank", &["read", "append", "delete"]), hostile]).await;
    assert_unaffected(&client_of(&secured, "bank"), &client_of(&secured, "t")).await;
}
