"""Lists the drivers. Each starts one application, gives it work, and counts its incidents."""

from application import Application

from .clickhouse import ClickHouse
from .clickhouse_server import ClickHouseServer
from .flink import Flink
from .hadoop import Hadoop
from .hive import Hive
from .patroni import Patroni
from .solr import Solr
from .spark import Spark
from .vault import Vault
from .zuul import Zuul

APPLICATIONS: dict[str, type[Application]] = {
    "solr": Solr,
    "flink": Flink,
    "spark": Spark,
    "patroni": Patroni,
    "vault": Vault,
    "zuul": Zuul,
    "hadoop": Hadoop,
    "hive": Hive,
    "clickhouse": ClickHouse,
    "clickhouse-server": ClickHouseServer,
}
