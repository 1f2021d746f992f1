"""Each mistake with a bucket gets a message that names its cause, and that repeats no secret."""

import json
import os
from datetime import timedelta
from pathlib import Path
from threading import Event

from click.testing import CliRunner

from contrib.cluster import free_ports
from tests.client.ring_files.backups.bucket_support import TOKEN, URL, MessageTestCase
from tests.client.ring_files.backups.support import backup_of
from tests.selection import slow
from tests.support.buckets.endpoints import ACCESS_KEY, SECRET_KEY, Endpoint
from tests.support.buckets.faults import SLOW_DOWN, refusal
from tests.support.buckets.proxy import Reply, running_proxy
from uring.cli import exit_codes
from uring.cli.main import main
from uring.client.named_rings.errors import BucketError
from uring.client.ring_files.backups.shared import bucket_store, location
from uring.client.ring_files.backups.shared.bucket_store import explain, read_client_options
from uring.client.ring_files.backups.shared.location import open_store
from uring.client.sync import FolderStorage
from uring.integrations.asgi import FolderStorage as AsyncioFolderStorage


class ReplyTests(MessageTestCase):
    def refuse(self, status, code, details=""):
        """Like S3, repeat the request's headers."""
        self.proxy.handle = lambda it: refusal(status, code, f"{details}<Sent>{it.headers}</Sent>")

    @slow
    def test_each_refusal_is_explained_and_is_not_retried(self):
        for cause, *reply in (
            ("the bucket does not exist", 404, "NoSuchBucket"),
            ("another region", 301, "PermanentRedirect"),
            ("to eu-west-1", 400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>"),
            ("the access key is unknown", 403, "InvalidAccessKeyId"),
            ("the secret key is wrong", 403, "SignatureDoesNotMatch"),
            ("the keys have expired", 400, "ExpiredToken"),
            ("unset AWS_SESSION_TOKEN", 403, "InvalidTokenId"),
            ("not its console", 400, "InvalidArgument", "<Message>Use the API port.</Message>"),
            ("AWS_CHECKSUM_ALGORITHM", 400, "InvalidRequest", "<Message>Content-MD5</Message>"),
            ("clock differs", 403, "RequestTimeTooSkewed"),
            ("lifecycle rule", 403, "InvalidObjectState"),
            ("has rejected a request", 400, "SomethingNew"),
        ):
            self.refuse(*reply)
            self.assertFalse(self.assert_names(cause).is_temporary)

    def test_each_kind_of_request_names_its_permission(self):
        self.refuse(403, "AccessDenied")
        self.assert_names("s3:GetObject, and s3:ListBucket")
        self.assert_names("s3:ListBucket", "list")
        self.assert_names("s3:PutObject", "write", b"")
        self.assert_names("s3:DeleteObject", "delete")

    def test_a_refusal_by_kms_names_the_keys_permission_and_not_the_buckets(self):
        for status, code, message in (
            (403, "AccessDenied", "User: app is not authorized to perform: kms:{} on resource: k"),
            (403, "AccessDenied", "The ciphertext refers to a customer master key that is gone"),
            (400, "KMS.AccessDeniedException", ""),
            (403, "kms:NotAuthorized", ""),
        ):
            for action, *call in (("GenerateDataKey", "write", b""), ("Decrypt", "read")):
                self.refuse(status, code, f"<Message>{message.format(action)}</Message>")
                self.assertNotIn("s3:P", str(self.assert_names(f"kms:{action}", *call)))

    @slow
    def test_an_unusable_kms_key_is_named_for_writes_and_reads(self):
        for cause, status, code in (
            ("KMS key is disabled; enable it", 400, "KMS.DisabledException"),
            ("KMS key is disabled; enable it", 403, "KMS.DisabledException"),
            ("cancel its deletion", 400, "KMS.KMSInvalidStateException"),
            ("KMS key does not exist", 400, "KMS.NotFoundException"),
            ("a symmetric key", 400, "KMS.InvalidKeyUsageException"),
        ):
            self.refuse(status, code)
            for call in (["read"], ["write", b""], ["create", b""]):
                self.assertFalse(self.assert_names(cause, *call).is_temporary)

    def test_an_overloaded_kms_is_temporary(self):
        for reply in ((400, "KMS.ThrottlingException"), (500, "KMS.KMSInternalException")):
            self.refuse(*reply)
            self.assertTrue(self.assert_names("KMS is failing or overloaded").is_temporary)

    def test_a_refusal_without_a_reason_mentions_kms_only_for_an_objects_content(self):
        self.refuse(403, "AccessDenied", "<Message>role/kms-admin may not use kms:x</Message>")
        self.assert_names("s3:PutObject (with SSE-KMS, also kms:GenerateDataKey)", "write", b"")
        self.assert_names("s3:ListBucket (with SSE-KMS, also kms:Decrypt)")
        self.assertNotIn("kms", str(self.assert_names("s3:DeleteObject", "delete")))

    def test_a_404_from_something_other_than_a_store_is_no_missing_object(self):
        self.proxy.handle = lambda request: Reply(404, {}, b"404 page not found")
        self.assert_names("AWS_ENDPOINT_URL")

    def test_a_web_page_is_not_taken_for_a_damaged_object(self):
        self.proxy.handle = lambda request: Reply(200, {"content-type": "text/html"}, b"Log in")
        self.assert_names("not its console")

    def test_a_buckets_name_in_the_endpoint_is_named(self):
        self.assert_names("remove its name from AWS_ENDPOINT_URL", "list")

    def test_a_foreign_object_that_prevents_a_listing_is_named(self):
        fields = "<Size>0</Size><LastModified>2030-01-31T08:00:00Z</LastModified>"
        page = f"<Result><Contents><Key>prefix/Icon&#13;</Key>{fields}</Contents></Result>"
        self.proxy.handle = lambda request: Reply(200, {}, page.encode())
        self.assert_names('the foreign object "prefix/Icon\\r"; delete', "list")

    def test_outages_are_temporary(self):
        for cause, reply in (("overloaded", SLOW_DOWN), ("the connection has failed", None)):
            self.proxy.handle = lambda request, reply=reply: reply
            self.assertTrue(self.assert_names(cause).is_temporary)

    def test_a_silent_store_times_out(self):
        ended = Event()
        self.addCleanup(ended.set)
        self.proxy.handle = lambda request: ended.wait() and None
        self.patch(bucket_store, "SILENCE_SECONDS", 0.05)
        self.assertTrue(self.assert_names("timed out").is_temporary)

    def test_a_closed_port_is_named(self):
        with Endpoint(*free_ports(1)).selected():
            self.assert_names("the connection is refused")

    def test_a_private_ca_must_be_named(self):
        with running_proxy(None, self.base / "ca") as proxy, proxy.endpoint.selected():
            proxy.handle = self.proxy.handle
            self.assertRaises(FileNotFoundError, open_store(URL).read, "name")
            del os.environ["AWS_CA_BUNDLE"]
            self.assert_names("name a private CA in AWS_CA_BUNDLE")

    def test_every_command_accepts_the_url_and_prints_the_cause(self):
        self.refuse(400, "ExpiredToken")
        for words in (
            ["restore", URL, str(self.base / "new")],
            ["restore", URL, "--check"],
            ["restore", URL, "--list"],
            ["recover", "--from", URL, "--everything"],
            ["rollback", "--from", URL, "--vnode=1", "--before=2030-01-31T08:00"],
        ):
            result = CliRunner().invoke(main, ["-e", "127.0.0.1:1", "ring", *words, "--ring=r"])
            self.assertEqual(result.exit_code, exit_codes.FAILED, result.output)
            self.assertIn("the keys have expired", result.output)
            self.assert_no_secret(result.output)


class SettingTests(MessageTestCase):
    """The tests without keys make no request."""

    def assert_refused(self, text, **variables):
        with self.proxy.endpoint.selected():
            os.environ.update(variables)
            self.assert_no_secret(str(self.assert_fails(BucketError, text, read_client_options)))

    def test_invalid_variables_are_named(self):
        self.assert_refused("AWS_SECRET_ACCESS_KEY has", AWS_SECRET_ACCESS_KEY=f"{SECRET_KEY}\r")
        self.assert_refused("AWS_ACCESS_KEY_ID has quotes", AWS_ACCESS_KEY_ID=f'"{ACCESS_KEY}"')
        self.assert_refused("AWS_ALLOW_HTTP has quotes", AWS_ALLOW_HTTP='"true"')
        self.assert_refused("a region's code", AWS_REGION="EU (Ireland)")
        self.assert_refused("set AWS_ALLOW_HTTP=true", AWS_ALLOW_HTTP="false")
        self.assert_refused("AWS_CA_BUNDLE cannot be read", AWS_CA_BUNDLE=str(self.base / "none"))
        for endpoint in ("127.0.0.1:1", f"http://a:{SECRET_KEY}@127.0.0.1", "http://127.0.0.1:x"):
            self.assert_refused("must be a URL without keys", AWS_ENDPOINT_URL=endpoint)

    def test_missing_keys_and_a_profile_are_named(self):
        no_keys = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}
        self.assert_refused("set both", AWS_ACCESS_KEY_ID="")
        self.assert_refused("does not read AWS_PROFILE", AWS_PROFILE="work", **no_keys)
        self.assert_refused("there are no keys", AWS_EC2_METADATA_DISABLED="true", **no_keys)

    def test_a_machine_without_a_role_is_told_to_set_keys(self):
        del os.environ["AWS_ACCESS_KEY_ID"]
        error = explain(Exception("Error performing PUT http://host/latest/api/token"), URL, "")
        self.assertIn("no keys were found", str(error))

    def test_the_endpoint_that_counts_is_the_one_that_is_named(self):
        closed = Endpoint(*free_ports(1)).url
        os.environ["AWS_ENDPOINT"] = closed
        self.assertRaises(FileNotFoundError, open_store(URL).read, "name")
        os.environ["AWS_ENDPOINT_URL_S3"] = closed
        self.assert_names("check the store and AWS_ENDPOINT_URL_S3")

    def test_the_checksum_for_object_lock_can_be_turned_on(self):
        os.environ["AWS_CHECKSUM_ALGORITHM"] = "SHA256"
        seen = {}
        self.proxy.handle = lambda it: seen.update(it.headers) or Reply(200, {"etag": "0"}, b"")
        open_store(URL).write("name", b"1")
        self.assertIn("x-amz-checksum-sha256", seen)

    def test_an_empty_variable_counts_as_unset(self):
        os.environ["AWS_ENDPOINT_URL_S3"] = ""
        os.environ["AWS_SESSION_TOKEN"] = ""
        seen = {}
        self.proxy.handle = lambda it: seen.update(it.headers) or refusal(404, "NoSuchKey")
        self.assertRaises(FileNotFoundError, open_store(URL).read, "name")
        self.assertNotIn("x-amz-security-token", seen)


class RoleTests(MessageTestCase):
    """The proxy is also the source of the keys, and stands in for the machine's metadata."""

    def setUp(self):
        super().setUp()
        del os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
        os.environ["AWS_METADATA_ENDPOINT"] = self.proxy.endpoint.url
        os.environ["AWS_CONTAINER_CREDENTIALS_FULL_URI"] = f"{self.proxy.endpoint.url}/keys"
        self.token_file = self.base / "token"
        self.token_file.write_text(TOKEN)

    def test_a_containers_address_without_a_token_file_is_refused(self):
        for variables in (
            {},
            {"AWS_CONTAINER_AUTHORIZATION_TOKEN": TOKEN},
            {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": ""},
            {"AWS_EC2_METADATA_DISABLED": "true"},
        ):
            os.environ.update(variables)
            text = "only together with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
            self.assert_no_secret(str(self.assert_fails(BucketError, text, read_client_options)))

    def test_a_web_identity_without_its_role_is_refused(self):
        del os.environ["AWS_CONTAINER_CREDENTIALS_FULL_URI"]
        os.environ["AWS_WEB_IDENTITY_TOKEN_FILE"] = str(self.token_file)
        self.assert_fails(BucketError, "only together with AWS_ROLE_ARN", read_client_options)

    def test_keys_make_an_incomplete_role_harmless(self):
        os.environ.update(self.proxy.endpoint.variables())
        self.assertRaises(FileNotFoundError, open_store(URL).read, "name")

    def test_an_empty_variable_selects_no_role(self):
        os.environ["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(self.token_file)
        os.environ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"] = ""
        read_client_options()
        self.assertNotIn("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", list(os.environ))

    def test_a_containers_address_with_a_token_file_provides_the_keys(self):
        os.environ["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(self.token_file)
        keys = {"AccessKeyId": "of-the-role", "SecretAccessKey": SECRET_KEY, "Token": TOKEN}
        body = json.dumps(keys | {"Expiration": "2999-01-01T00:00:00Z"}).encode()
        seen = {}

        def handle(request):
            seen[request.path] = request.headers["authorization"]
            return Reply(200, {}, body) if request.path == "/keys" else refusal(404, "NoSuchKey")

        self.proxy.handle = handle
        self.assertRaises(FileNotFoundError, open_store(URL).read, "name")
        self.assertEqual(seen["/keys"], TOKEN)
        self.assertIn("of-the-role", seen["/bucket/prefix/name"])

    def test_a_role_that_provides_no_keys_is_named_and_is_no_missing_object(self):
        os.environ["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(self.token_file)
        for reply in (refusal(403, "AccessDenied"), refusal(404, "NoSuchKey")):
            self.proxy.handle = lambda request, reply=reply: reply
            self.assert_names("the role has provided no keys; check AWS_CONTAINER_CREDENTIALS_FULL")


class UrlTests(MessageTestCase):
    def options_of(self, backup, kind=FolderStorage, **options):
        return backup_of(kind(self.base / "root", backup=backup, **options))

    def test_a_bad_url_is_refused_by_the_storage_and_the_commands(self):
        for text, url in (
            ("without keys", f"s3://{ACCESS_KEY}:{SECRET_KEY}@bucket/prefix"),
            ("without keys", f"s3://{ACCESS_KEY}:a/{SECRET_KEY}@bucket"),
            ("without keys", f"s3://bucket/prefix?secret={SECRET_KEY}"),
            ("a host", "s3://127.0.0.1:9000/bucket"),
            ("belongs in AWS_ENDPOINT_URL", f"https://a:{SECRET_KEY}@127.0.0.1/bucket"),
            ("not a bucket's name", "s3://"),
            ("not a bucket's name", "s3://my bucket"),
            ("no empty part", "s3://bucket//prefix"),
            ("no empty part", "s3://bucket/../other"),
            ("at most 900 bytes", f"s3://bucket/{'x' * 1000}"),
            ("has quotes", f'"{URL}"'),
            ("two slashes", Path(URL)),
        ):
            error = self.assert_fails(ValueError, text, self.options_of, url)
            result = CliRunner().invoke(main, ["ring", "restore", str(url), "--check", "--ring=r"])
            self.assertEqual(result.exit_code, exit_codes.BAD_USE)
            self.assertIn(text, " ".join(result.output.split()))
            self.assert_no_secret(f"{error}{result.output}")

    def test_a_missing_extra_is_named(self):
        self.patch(location, "find_spec", lambda name: None)
        self.assert_fails(ValueError, "checkout[s3]", self.options_of, URL)

    def test_other_spellings_name_the_same_backup(self):
        for url in (f"{URL}/", f" {URL}\n", URL.replace("s3", "S3")):
            self.assertEqual(self.options_of(url).location, URL)

    def test_only_a_buckets_default_interval_is_a_minute(self):
        for kind in (FolderStorage, AsyncioFolderStorage):
            self.assertEqual(self.options_of(URL, kind).interval, 60)
            self.assertEqual(self.options_of(self.base / "backup", kind).interval, 10)
        self.assertEqual(self.options_of(URL, backup_interval=timedelta(seconds=5)).interval, 5)
