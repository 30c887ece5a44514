import java.io.File;
import java.sql.DriverManager;
import liquibase.Liquibase;
import liquibase.database.jvm.JdbcConnection;
import liquibase.resource.DirectoryResourceAccessor;

/** Applies the changelogs that the arguments name. */
class RunLiquibase {
    public static void main(String[] changelogs) throws Exception {
        var files = new DirectoryResourceAccessor(new File("db/changelog"));
        try (var connection = DriverManager.getConnection(
                System.getenv("JDBC_URL"), System.getenv("PGUSER"), System.getenv("PGPASSWORD"))) {
            for (var changelog : changelogs) {
                new Liquibase(changelog, files, new JdbcConnection(connection)).update("");
            }
        }
    }
}
