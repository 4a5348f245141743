"""OpenTofu with the real AWS provider manages a table."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster import Cluster
from dynamodb import NOT_FOUND, connect, error_of

TOFU = shutil.which("tofu")
# conda-forge installs the provider beside OpenTofu, in the layout of a filesystem mirror.
MIRROR = Path(TOFU or "tofu").resolve().parents[1] / "plugins"
PROVIDER = """
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "url" {}

provider "aws" {
  region                      = "eu-west-1"
  access_key                  = "test"
  secret_key                  = "test"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_region_validation      = true
  skip_requesting_account_id  = true

  endpoints {
    dynamodb = var.url
    iam      = var.url
    kms      = var.url
    sts      = var.url
  }
}
"""
TABLE = """
variable "is_changed" { type = bool }

resource "aws_dynamodb_table" "orders" {
  name         = "orders"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "customer"
  range_key    = "id"
  tags         = var.is_changed ? { team = "billing" } : { team = "shop", stage = "test" }

  dynamic "attribute" {
    for_each = var.is_changed ? ["customer", "id", "state"] : ["customer", "id"]
    content {
      name = attribute.value
      type = "S"
    }
  }

  dynamic "global_secondary_index" {
    for_each = var.is_changed ? ["state"] : []
    content {
      name            = "by_state"
      hash_key        = global_secondary_index.value
      projection_type = "ALL"
    }
  }

  ttl {
    enabled        = var.is_changed
    attribute_name = var.is_changed ? "expires" : null
  }

  server_side_encryption {
    enabled = true
  }

  point_in_time_recovery {
    enabled = !var.is_changed
  }
}
"""
NAME = {"TableName": "orders"}
ORDER = {"customer": {"S": "ann"}, "id": {"S": "1"}, "state": {"S": "paid"}}

pytestmark = pytest.mark.skipif(
    not TOFU or not any(MIRROR.glob("*/hashicorp/aws")),
    reason="OpenTofu or its AWS provider is not installed (conda-forge: opentofu, terraform-provider-aws)",
)


@pytest.fixture
def url():
    with Cluster(1) as cluster:
        yield cluster.urls[0]


@pytest.fixture
def tofu(url, tmp_path):
    """Runs OpenTofu, which gets its provider only from the mirror, and sends the calls of every service to the node."""
    (tmp_path / "main.tf").write_text(PROVIDER + TABLE)
    (tmp_path / ".tofurc").write_text(f'provider_installation {{\n filesystem_mirror {{ path = "{MIRROR}" }}\n}}\n')
    env = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "AWS_ENDPOINT_URL": url,
        "AWS_EC2_METADATA_DISABLED": "true",
        # Fewer garbage collections halve the time that the provider needs to start.
        "GOGC": "400",
        "TF_CLI_ARGS": "-no-color -input=false",
        "TF_VAR_url": url,
    }

    def run(*arguments):
        done = subprocess.run([TOFU, *arguments], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr

    run("init")
    return run


def test_a_table_with_encryption_and_recovery_is_applied_changed_and_destroyed(url, tofu):
    def apply(variable):
        tofu("apply", "-auto-approve", "-var", variable)
        # With this flag, a plan that is not empty fails.
        tofu("plan", "-detailed-exitcode", "-var", variable)
        return client.describe_table(**NAME)["Table"]

    def recovery():
        backups = client.describe_continuous_backups(**NAME)["ContinuousBackupsDescription"]
        return backups["PointInTimeRecoveryDescription"]["PointInTimeRecoveryStatus"]

    client = connect(url)
    table = apply("is_changed=false")
    assert (table["SSEDescription"]["Status"], recovery()) == ("ENABLED", "ENABLED")
    client.put_item(**NAME, Item=ORDER)

    table = apply("is_changed=true")
    assert (table["SSEDescription"]["Status"], recovery()) == ("ENABLED", "DISABLED")
    assert client.scan(**NAME, IndexName="by_state")["Items"] == [ORDER]
    assert client.describe_time_to_live(**NAME)["TimeToLiveDescription"]["AttributeName"] == "expires"
    assert client.list_tags_of_resource(ResourceArn=table["TableArn"])["Tags"] == [{"Key": "team", "Value": "billing"}]

    tofu("destroy", "-auto-approve", "-var", "is_changed=true")
    assert error_of(client.describe_table, **NAME) == NOT_FOUND
