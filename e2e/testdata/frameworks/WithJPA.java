import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.List;
import java.util.UUID;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.support.TransactionTemplate;

class WithJPA {
  @Entity
  @Table(name = "orders")
  static class Order {
    @Id int id;
    String state;
  }

  public static void main(String[] args) {
    // Hibernate must find Order, which `java FILE` compiles in memory.
    Thread.currentThread().setContextClassLoader(Order.class.getClassLoader());
    var database = new DriverManagerDataSource(System.getenv("JDBC_DATABASE_URL"));
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(database);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(Order.class.getName()));
    factory.afterPropertiesSet();
    var transactions = new TransactionTemplate(new JpaTransactionManager(factory.getObject()));
    var entityManager = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    var jdbcTemplate = new JdbcTemplate(database);

    var data = System.getenv("DATA");
    for (Object id : List.of(42L, UUID.fromString(System.getenv("UUID")), "ord_9s6XK")) {
      for (var commit : List.of(false, true)) {
        transactions.executeWithoutResult(transaction -> {
          entityManager.find(Order.class, 1).state = id.toString();
          PUBLISH;
          if (!commit) {
            transaction.setRollbackOnly();
          }
        });
      }
    }
  }
}
