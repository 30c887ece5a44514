import org.flywaydb.core.Flyway;
import org.flywaydb.database.postgresql.PostgreSQLConfigurationExtension;

/** Migrates as a service does when it starts. */
class RunFlyway {
    public static void main(String[] args) {
        var configuration = Flyway.configure()
            .dataSource(System.getenv("JDBC_URL"), System.getenv("PGUSER"), System.getenv("PGPASSWORD"))
            .locations("filesystem:src/main/resources/db/migration");
        // settings
        configuration.load().migrate();
    }
}
